package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/operate"
	"github.com/ringmod/ringmod/internal/config/settings"
)

// typedHelp is printed when a cluster is ready, and for what is not understood.
const typedHelp = `Commands: kill n2 (crash), stop n2 (graceful), start n2, add (new node), status. Press Ctrl-C to exit.`

// typed returns what is typed, line by line.
func typed(ctx context.Context, in io.Reader) <-chan string {
	readInBackground()
	lines := make(chan string)
	go func() {
		for all := bufio.NewScanner(in); all.Scan(); {
			select {
			case lines <- all.Text():
			case <-ctx.Done():
				return
			}
		}
	}()
	return lines
}

// obey does what a line says.
func (d *dev) obey(ctx context.Context, t *trial, line string) {
	if words := strings.Fields(line); len(words) > 0 {
		if err := d.do(ctx, t, words[0], words[1:]); err != nil {
			fmt.Fprintln(t.out, err)
		}
	}
}

func (d *dev) do(ctx context.Context, t *trial, order string, args []string) error {
	switch order {
	case "add":
		return d.add(ctx, t)
	case "status":
		return t.status(ctx)
	case "kill", "stop", "start":
		if len(args) == 0 {
			return fmt.Errorf("specify a member, for example: %s %s", order, t.members[0].NodeID)
		}
		for _, id := range args {
			if err := t.order(ctx, order, id); err != nil {
				return err
			}
		}
		return nil
	default:
		if near := settings.Near(order, []string{"add", "status", "kill", "stop", "start"}); near != "" {
			return fmt.Errorf("unknown command %q%s", order, settings.Meant(near))
		}
		return fmt.Errorf("%s", typedHelp)
	}
}

// order kills, stops or starts a member.
func (t *trial) order(ctx context.Context, order, id string) error {
	m := t.member(id)
	switch {
	case m == nil:
		return fmt.Errorf("unknown member %s; enter status to list the members", id)
	case m.runs() == (order == "start"):
		return fmt.Errorf("%s is already %s", id, map[bool]string{true: "running", false: "stopped"}[m.runs()])
	case order == "start":
		if err := t.start(ctx, m); err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(ctx, devTimeout)
		defer cancel()
		_ = m.process.AwaitNodes(ctx, t.nodes()) // before that it is of no use
		fmt.Fprintln(t.out, id, "restarted")
	case order == "stop":
		m.stop()
		fmt.Fprintf(t.out, "%s stopped gracefully; enter 'start %s' to restart it\n", id, id)
	default:
		m.kill()
		fmt.Fprintf(t.out, "%s killed; the other members detect this within 12s; enter 'start %s' to restart it\n", id, id)
	}
	return nil
}

// nodes returns how many run.
func (t *trial) nodes() (n int) {
	for _, m := range t.members {
		if m.Node && m.runs() {
			n++
		}
	}
	return n
}

// add starts one more node, which gets its share from the others.
func (d *dev) add(ctx context.Context, t *trial) error {
	m := d.node(d.nodes)
	m.Founding = false
	if err := t.start(ctx, m); err != nil {
		return err
	}
	t.members = append(t.members, m)
	d.nodes++
	fmt.Fprintf(t.out, "%s is joining in region %s\n", m.NodeID, m.Region)
	return nil
}

// status shows what 'ringmod status' does, as a node that runs sees it.
func (t *trial) status(ctx context.Context) error {
	i := slices.IndexFunc(t.members, func(m *trialMember) bool { return m.Node && m.runs() })
	if i < 0 {
		return fmt.Errorf("no node is running; enter 'start %s'", t.members[0].NodeID)
	}
	c := operate.Client{Addr: t.members[i].GRPCAddr, Timeout: devTimeout, Out: t.out, ErrOut: io.Discard}
	return c.Status(ctx)
}
