package main

import (
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/admincmd"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/store"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func statusCommand() *cobra.Command {
	c := &admincmd.Client{}
	var watch, verbose bool
	cmd := bindClient(&cobra.Command{
		Use:   "status",
		Short: "Show cluster members and health",
		Long: `Show the state and disk usage of every member and the state of the upstream hosts,
followed by the overall status:

  ok         no problems
  degraded   clients are served, with reduced performance or redundancy
  failing    clients receive errors

Each problem is listed with its health code, its impact and the fix.

Exit status: 1 if the cluster is failing or no member responds, 0 otherwise.`,
		Example: "  ringmod status\n" +
			"  ringmod status --watch --addr n1.example.com:8082,n2.example.com:8082\n" +
			"  ringmod status --addr n1.example.com --cluster-key-file operator.key\n" +
			"  ringmod status --json | jq '.health.reasons[] | select(.verdict == \"HEALTH_VERDICT_FAILING\")'",
		Args: noArguments,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if watch {
				return c.Watch(cmd.Context(), verbose)
			}
			return c.Status(cmd.Context(), verbose)
		},
	}, c)
	cmd.Flags().BoolVar(&watch, "watch", false, "refresh the status every 2 seconds")
	cmd.Flags().BoolVar(&verbose, "verbose", false, "also show digests, partitions, key generations, and the usage of the last 30 days")
	return cmd
}

func drainCommand() *cobra.Command {
	c := &admincmd.Client{}
	var streamTimeout time.Duration
	cmd := &cobra.Command{
		Use:   "drain NODE",
		Short: "Hand off a node's data and remove it from the cluster",
		Long: `Decommission a node without losing replicas. The node hands off its data until every new
replica has it, finishes active downloads, and exits. The last node of a region hands off
to the other regions. The command shows progress until the node has left.

The drain continues if you interrupt the command or restart the node. Run the command
again to resume watching. A node that is restarted after it has left rejoins the
cluster, so disable automatic restarts.

To restart or upgrade a node, stop it with SIGTERM instead. To remove a failed node, use
'ringmod forget'.

Exit status: 0 if the node left and confirmed that all its data is on other nodes, 1
otherwise. A node that had already left cannot confirm that, so the status is then 1
however its drain ended.`,
		Example: "  ringmod drain n3\n  ringmod drain n3 --addr n1.example.com:8082 --stream-timeout 5m",
		Args:    requireOne("node ID, as shown by 'ringmod status'; see '%s --help'"),
		RunE:    func(cmd *cobra.Command, args []string) error { return c.Drain(cmd.Context(), args[0], streamTimeout) },
	}
	bindChange(cmd, c)
	cmd.Flags().Lookup("timeout").Usage = "maximum time to wait between progress updates"
	cmd.Flags().DurationVar(&streamTimeout, "stream-timeout", 30*time.Second, "maximum time for active downloads to finish after the handoff")
	return cmd
}

func forgetCommand() *cobra.Command {
	c := &admincmd.Client{}
	var force, lostDownloads, lostCopies bool
	cmd := &cobra.Command{
		Use:   "forget ID...",
		Short: "Remove failed nodes and gateways from the cluster",
		Long: `Remove nodes that are down and will not return. The remaining nodes of their region
immediately take over their share of the modules and re-replicate it. To remove a lost
region, name all of its nodes. A node that still appears to be up is probed for 3 seconds,
and removed if it does not respond.

The cluster usually removes a node that has been down for 10 minutes; 'ringmod status'
reports if it will not. A forgotten node that comes back rejoins the cluster. The command
also accepts an address in --join that has never responded.

Gateways can be named too, alone or with nodes. 'ringmod purge' fails for a gateway that
vanished without stopping until you forget it. Make sure that it is gone: one that is only
cut off keeps serving purged versions.

If the records of who downloaded each version are lost with a node, 'ringmod vuln', 'uses'
and 'list --in-use' report partial results for 90 days. To accept the loss, run this
command with --lost-downloads and no node. Likewise, --lost-copies accepts the loss of
modules that 'ringmod status' reports.`,
		Example: "  ringmod forget n3\n  ringmod forget gw-4 gw-7\n  ringmod forget us1 us2 us3 --addr eu1.example.com:8082",
		Args: func(cmd *cobra.Command, args []string) error {
			accepts := lostDownloads || lostCopies
			if accepts && len(args) > 0 {
				return settings.Usagef("accepting a loss takes no node ID; forget the nodes first, then accept the loss")
			}
			if len(args) == 0 && !accepts || slices.Contains(args, "") {
				return settings.Usagef("specify one node or gateway ID or several, as shown by 'ringmod status'; see '%s --help'", cmd.CommandPath())
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if lostCopies {
				return c.AcceptLostCopies(cmd.Context())
			}
			if lostDownloads {
				return c.AcceptLostDownloads(cmd.Context())
			}
			return c.Forget(cmd.Context(), args, force)
		},
	}
	bindChange(cmd, c)
	cmd.Flags().BoolVar(&force, "force", false, "forget a member even if it appears to be up; a running one rejoins")
	cmd.Flags().BoolVar(&lostDownloads, "lost-downloads", false, "accept the loss of download records, so that results are no longer partial")
	cmd.Flags().BoolVar(&lostCopies, "lost-copies", false, "accept the loss of modules whose replicas were all emptied or forgotten")
	cmd.MarkFlagsMutuallyExclusive("lost-downloads", "lost-copies")
	return cmd
}

func scrubCommand() *cobra.Command {
	c := &admincmd.Client{}
	req := &ringmodv1.ScrubRequest{}
	var rate string
	cmd := &cobra.Command{
		Use:   "scrub [NODE...]",
		Short: "Verify cached files and repair corrupt ones",
		Long: `Verify the files on the given nodes, or on all nodes that are up, against their stored
checksums. A corrupt file is quarantined and restored from another node, or from
upstream if no node has it.

Nodes verify every object in the background within 30 days. This command immediately
verifies all objects that were not verified in the last 24 hours. Progress is saved, so
you can interrupt it at any time.

Exit status: 1 if a corrupt file could not be repaired or a node did not finish, 0
otherwise.`,
		Example: "  ringmod scrub\n" +
			"  ringmod scrub n1 n2 --all --rate 20MiB\n" +
			"  ringmod scrub --json | jq 'select(.findings != [])'",
		RunE: func(cmd *cobra.Command, args []string) error {
			req.NodeIds = args
			if rate != "" {
				limit, err := store.ParseLimit(rate)
				if err != nil || limit.Bytes == 0 {
					return settings.Usagef("--rate %q: must be a size per second of at least 1MiB, such as 20MiB", rate)
				}
				req.BytesPerSecond = uint64(limit.Bytes)
			}
			return c.Scrub(cmd.Context(), req)
		},
	}
	bindClient(cmd, c)
	cmd.Flags().StringVar(&rate, "rate", "", "maximum `size` that each node reads per second, such as 20MiB (default: 50MiB)")
	cmd.Flags().BoolVar(&req.All, "all", false, "also verify objects that were verified in the last 24 hours")
	cmd.Flags().Lookup("timeout").Usage = "maximum time to wait between progress updates"
	return cmd
}
