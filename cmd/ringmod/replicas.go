package main

import (
	"strconv"

	"github.com/spf13/cobra"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/admincmd"
	"github.com/ringmod/ringmod/internal/config/settings"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

func replicasCommand() *cobra.Command {
	c, req := &admincmd.Client{}, &ringmodv1.ReplicasRequest{}
	return bindChange(&cobra.Command{
		Use:   "replicas [N]",
		Short: "Show or set the replication factor",
		Long: `Show the number of replicas per region, or set it to N (1 to 5) for the whole cluster.
No restart is needed. After an increase, nodes copy the missing replicas from each other.

Nodes save the setting and use it instead of their --replicas flag from then on. Nodes
that are down or added later adopt it when they join. The command lists the nodes that
have not adopted it.

Exit status: 1 if N is not in effect because too few nodes have adopted it, 0 otherwise.`,
		Example: "  ringmod replicas\n  ringmod replicas 3 --addr n1.example.com:8082",
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return nil
			}
			n, err := strconv.ParseUint(args[0], 10, 32)
			if len(args) > 1 || err != nil || n < 1 || n > ring.MaxReplicas {
				return settings.Usagef("specify one replication factor from 1 to %d; see '%s --help'", ring.MaxReplicas, cmd.CommandPath())
			}
			req.Replicas = new(uint32(n))
			return nil
		},
		RunE: func(cmd *cobra.Command, _ []string) error { return c.Replicas(cmd.Context(), req) },
	}, c)
}
