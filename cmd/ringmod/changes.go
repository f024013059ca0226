package main

import (
	"cmp"
	"math/rand/v2"

	"github.com/spf13/cobra"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/admincmd"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/controlplane/changelog"
)

func changesCommand() *cobra.Command {
	c := &admincmd.Client{}
	var (
		by, since string
		kinds     []string
		limit     uint32
	)
	cmd := bindClient(&cobra.Command{
		Use:   "changes [SUBJECT]",
		Short: "Show who changed what",
		Long: `List the changes to the cluster, newest first, each with its time, author and reason.
SUBJECT is MODULE, MODULE@VERSION, DIR/..., a member's ID or a token's name. The kinds are:

  purge, lift, publish, import    changes to modules
  settings                        'ringmod settings apply'
  file                            an edit of a gateway's own --auth-file or --rules
  join, drain, forget, replicas   changes to members and the replication factor
  lost-disk                       a node that returned with an emptied or replaced disk
  restore                         'ringmod restore'

A name is marked as unverified unless a personal certificate or a token proves it. The
cluster keeps up to 5,000 entries of each kind.

Exit status: 1 if a node that may know of other changes did not respond, 0 otherwise.`,
		Example: "  ringmod changes --since 7d\n" +
			"  ringmod changes example.com/lib@v1.0.0\n" +
			"  ringmod changes old-ci --kind settings,file\n" +
			"  ringmod changes --by alice --limit 0 --json",
		Args: argCount(0, 1, settings.Usagef("specify at most one subject; see 'ringmod changes --help'")),
		RunE: func(cmd *cobra.Command, args []string) error {
			req, err := changelog.NewRequest(cmp.Or(args...), by, since, kinds)
			if err != nil {
				return settings.Usagef("%w", err)
			}
			return c.Changes(cmd.Context(), req, limit)
		},
	}, c)
	flags := cmd.Flags()
	flags.StringSliceVar(&kinds, "kind", nil, "list only these comma-separated `kinds`")
	flags.Var(settings.Text(&by), "by", "list only changes by those whose `name` contains this text, or with exactly this identity")
	flags.Var(settings.Text(&since), "since", "list only changes since this `time`: a duration such as 7d, or a date in UTC such as 2026-05-31")
	flags.Uint32Var(&limit, "limit", 100, "maximum `number` of changes, or 0 for all")
	return cmd
}

// bindChange is like bindClient, for a command that 'ringmod changes' lists.
func bindChange(cmd *cobra.Command, c *admincmd.Client) *cobra.Command {
	c.CommandID = rand.Uint64()
	bindClient(cmd, c).Flags().Var(settings.Text(&c.Reason), "reason", "`text` to record with the change")
	return cmd
}
