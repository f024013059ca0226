package main

import (
	"time"

	"github.com/spf13/cobra"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/operate"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/node/store"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// What follows asks a cluster that runs, and gives orders to its nodes.

// bindClient gives cmd the flags of a client, and returns it. They have variables like all
// others.
func bindClient(cmd *cobra.Command, c *operate.Client) *cobra.Command {
	flags := cmd.Flags()
	flags.SortFlags = false
	flags.StringVar(&c.Addr, "addr", "127.0.0.1:8082", "`host:port` of the gRPC services of any member; of several, with commas between, the first that answers")
	flags.BoolVar(&c.JSON, "json", false, "print the answer as JSON, for programs")
	flags.DurationVar(&c.Timeout, "timeout", 10*time.Second, "how `long` to wait for the answer")
	flags.Var(settings.Path(&c.PeerCert), "peer-cert", "certificate `file` of an operator or member; see 'ringmod certs'")
	flags.Var(settings.Path(&c.PeerKey), "peer-key", "key `file` of --peer-cert")
	flags.Var(settings.Path(&c.PeerCA), "peer-ca", "`file` of the authorities that sign members' certificates")
	cmd.PreRunE = func(*cobra.Command, []string) error {
		c.Out, c.ErrOut = cmd.OutOrStdout(), cmd.ErrOrStderr()
		from, err := complete(cmd)
		if err != nil {
			return err
		}
		return from.Explain(c.Check())
	}
	return cmd
}

func statusCommand() *cobra.Command {
	c := &operate.Client{}
	watch := false
	cmd := bindClient(&cobra.Command{
		Use:   "status",
		Short: "Show the members of a cluster and whether all is well",
		Long: "status asks one member for all: which members are up, how full the nodes are, how the upstreams do.\n" +
			"Below that stands the verdict: ok, degraded (developers are served, with less speed or safety) or\n" +
			"failing (they get errors), and for each reason what it means for them and what to do.\n\n" +
			"The exit status is 1 when something fails or no member answers.",
		Example: "  ringmod status\n" +
			"  ringmod status --watch --addr n1.example.com:8082,n2.example.com:8082\n" +
			"  ringmod status --addr n1.example.com:8082 --peer-cert operator-me.pem --peer-key operator-me-key.pem --peer-ca ca.pem\n" +
			"  ringmod status --json | jq '.health.reasons[] | select(.verdict == \"HEALTH_VERDICT_FAILING\")'",
		Args: noArguments,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if watch {
				return c.Watch(cmd.Context())
			}
			return c.Status(cmd.Context())
		},
	}, c)
	cmd.Flags().BoolVar(&watch, "watch", false, "show it again every 2 seconds")
	return cmd
}

func drainCommand() *cobra.Command {
	c := &operate.Client{}
	var streams time.Duration
	cmd := &cobra.Command{
		Use:   "drain NODE",
		Short: "Take a node out for good without losing a copy",
		Long: "drain lets a node leave: the others pull what they lack of what it holds, the downloads that\n" +
			"run finish, its process ends by itself. The command shows how far that is, and ends when it is\n" +
			"done. Interrupting the command stops nothing: the node goes on leaving, also after it was\n" +
			"stopped or killed and started again; run the command once more to look on.\n" +
			"A node that is started again after it has left joins anew: tell whatever restarts it.\n\n" +
			"To restart or upgrade a node, do not drain it: stop it with SIGTERM. For a node that is lost see\n" +
			"'ringmod forget'.",
		Example: "  ringmod drain n3\n  ringmod drain n3 --addr n1.example.com:8082 --stream-timeout 5m",
		Args:    oneNode,
		RunE:    func(cmd *cobra.Command, args []string) error { return c.Drain(cmd.Context(), args[0], streams) },
	}
	bindClient(cmd, c)
	cmd.Flags().Lookup("timeout").Usage = "how `long` to wait for a sign of life"
	cmd.Flags().DurationVar(&streams, "stream-timeout", 30*time.Second, "how `long` downloads that run may take to finish in the end")
	return cmd
}

func forgetCommand() *cobra.Command {
	c := &operate.Client{}
	var force bool
	cmd := &cobra.Command{
		Use:   "forget NODE",
		Short: "Take out a node that is lost and will not come back",
		Long: "forget tells the cluster that a node which is down will not come back: others take its share\n" +
			"over at once, and copy among themselves what it held. Without the command that happens after\n" +
			"10 minutes, where at least half of the nodes of its region are up. A node that comes back all the\n" +
			"same is in again.",
		Example: "  ringmod forget n3\n  ringmod forget n3 --addr n1.example.com:8082",
		Args:    oneNode,
		RunE:    func(cmd *cobra.Command, args []string) error { return c.Forget(cmd.Context(), args[0], force) },
	}
	bindClient(cmd, c)
	cmd.Flags().BoolVar(&force, "force", false, "also a node that seems up; it is in again when it hears of that")
	return cmd
}

// oneNode wants a node's id and nothing else.
func oneNode(cmd *cobra.Command, args []string) error {
	if len(args) != 1 || args[0] == "" {
		return settings.Usagef("want the id of one node, as 'ringmod status' shows it; see '%s --help'", cmd.CommandPath())
	}
	return nil
}

func scrubCommand() *cobra.Command {
	c := &operate.Client{}
	req := &ringmodv1.ScrubRequest{}
	var rate string
	cmd := &cobra.Command{
		Use:   "scrub [NODE...]",
		Short: "Check what nodes hold, and get again what has become bad",
		Long: "scrub has nodes read what they hold and compare it with what was recorded when it was stored:\n" +
			"those named, or all that are up. Nodes do so by themselves, each object within 30 days; scrub does\n" +
			"it now, for everything that was not checked within a day. A bad copy goes into quarantine and is\n" +
			"got again from another node, from upstream only where no node has it. Interrupt it at any time:\n" +
			"what was checked is remembered.\n\n" +
			"The exit status is 1 when something bad could not be got again or a node did not finish.",
		Example: "  ringmod scrub\n" +
			"  ringmod scrub n1 n2 --all --rate 20MiB\n" +
			"  ringmod scrub --json | jq 'select(.findings != [])'",
		RunE: func(cmd *cobra.Command, args []string) error {
			req.NodeIds = args
			if rate != "" {
				limit, err := store.ParseLimit(rate)
				if err != nil || limit.Bytes == 0 {
					return settings.Usagef("--rate %q: want bytes a second such as 20MiB, at least 1MiB", rate)
				}
				req.BytesPerSecond = uint64(limit.Bytes)
			}
			return c.Scrub(cmd.Context(), req)
		},
	}
	bindClient(cmd, c)
	cmd.Flags().StringVar(&rate, "rate", "", "how much each node may read per second, such as `20MiB`; default 50MiB")
	cmd.Flags().BoolVar(&req.All, "all", false, "check also what was checked within the last day")
	cmd.Flags().Lookup("timeout").Usage = "how `long` to wait for a sign of life"
	return cmd
}
