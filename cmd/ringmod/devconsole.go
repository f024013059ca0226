package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/admincmd"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/rpc/autokey"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/work"
)

const consoleHelp = `Commands: kill n2 (crash), stop n2 (graceful), start n2, add (new node), status. Press Ctrl-C to exit.`

// readLines sends input lines on a channel that is never closed, so 'ringmod dev' outlives EOF.
func readLines(ctx context.Context, in io.Reader) <-chan string {
	ignoreSIGTTIN()
	lines := make(chan string)
	go func() {
		for scanner := bufio.NewScanner(in); scanner.Scan(); {
			if !work.Send(ctx, lines, scanner.Text()) {
				return
			}
		}
	}()
	return lines
}

func (d *dev) runLine(ctx context.Context, cluster *devCluster, line string) {
	if words := strings.Fields(line); len(words) > 0 {
		if err := d.runCommand(ctx, cluster, words[0], words[1:]); err != nil {
			fmt.Fprintln(cluster.out, err)
		}
	}
}

func (d *dev) runCommand(ctx context.Context, cluster *devCluster, verb string, args []string) error {
	switch verb {
	case "add":
		return d.add(ctx, cluster)
	case "status":
		return cluster.status(ctx)
	case "kill", "stop", "start":
		if len(args) == 0 {
			return fmt.Errorf("specify a member, for example: %s %s", verb, cluster.members[0].NodeID)
		}
		for _, id := range args {
			if err := cluster.control(ctx, verb, id); err != nil {
				return err
			}
		}
		return nil
	default:
		if near := settings.Near(verb, []string{"add", "status", "kill", "stop", "start"}); near != "" {
			return fmt.Errorf("unknown command %q%s", verb, settings.DidYouMean(near))
		}
		return fmt.Errorf("%s", consoleHelp)
	}
}

func (c *devCluster) control(ctx context.Context, verb, id string) error {
	m := c.member(id)
	switch {
	case m == nil:
		return fmt.Errorf("unknown member %s; enter status to list the members", id)
	case m.running() == (verb == "start"):
		if m.running() {
			return fmt.Errorf("%s is already running", id)
		}
		return fmt.Errorf("%s is already stopped", id)
	case verb == "start":
		if err := c.start(ctx, m); err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(ctx, devTimeout)
		defer cancel()
		_ = m.process.AwaitNodes(ctx, c.runningNodes()) // a restarted member cannot serve until it has discovered the nodes
		fmt.Fprintln(c.out, id, "restarted")
	case verb == "stop":
		m.stop()
		fmt.Fprintf(c.out, "%s stopped gracefully; enter 'start %s' to restart it\n", id, id)
	default:
		m.kill()
		fmt.Fprintf(c.out, "%s killed; the other members detect this within 12s; enter 'start %s' to restart it\n", id, id)
	}
	return nil
}

func (c *devCluster) runningNodes() int {
	return sliceutil.Count(c.members, func(m *devMember) bool { return m.Node && m.running() })
}

func (d *dev) add(ctx context.Context, cluster *devCluster) error {
	m := d.node(d.nodes)
	m.Bootstrap = false
	if err := cluster.start(ctx, m); err != nil {
		return err
	}
	cluster.members = append(cluster.members, m)
	d.nodes++
	fmt.Fprintf(cluster.out, "%s is joining in region %s\n", m.NodeID, m.Region)
	return nil
}

func (c *devCluster) status(ctx context.Context) error {
	i := slices.IndexFunc(c.members, func(m *devMember) bool { return m.Node && m.running() })
	if i < 0 {
		return fmt.Errorf("no node is running; enter 'start %s'", c.members[0].NodeID)
	}
	client := admincmd.Client{Addr: c.members[i].GRPCAddr, Timeout: devTimeout, Out: c.out, ErrOut: io.Discard}
	client.UseAutomaticKeys(append(autokey.Files(), filepath.Join(c.members[i].AutomaticKeyDir, autokey.FileName))...)
	return client.Status(ctx, false)
}
