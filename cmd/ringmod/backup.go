package main

import (
	"context"
	"io"

	"github.com/spf13/cobra"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/admincmd"
)

func backupCommand() *cobra.Command {
	c, partial := &admincmd.Client{}, false
	cmd := bindClient(&cobra.Command{
		Use:   "backup FILE",
		Short: "Save the cluster's purges, ages and records to a file",
		Long: `Save the state of a running cluster that cannot be fetched again: purges, content hashes,
version ages, the repositories of vanity import paths, download records, --private
patterns, audit findings, the list of changes, daily totals, the replication factor and
the gateways' shared settings. The file contains no modules or keys, but it names private
modules and their users, and has any web-secret of those settings. If FILE is -, the
backup goes to standard output.

Exit status: 1 if a node did not contribute or FILE could not be written, 0 otherwise.
After a failure, an existing FILE is unchanged.`,
		Example: "  ringmod backup state.backup",
		Args:    requireOne("file; see '%s --help'"),
		RunE: interruptible(c, func(ctx context.Context, args []string, _ io.Reader) error {
			return c.Backup(ctx, args[0], partial)
		}),
	}, c)
	cmd.Flags().BoolVar(&partial, "partial", false, "succeed even if some nodes are down")
	cmd.Flags().Lookup("timeout").Usage = "maximum time to wait for each part of the backup"
	return cmd
}

func restoreCommand() *cobra.Command {
	c, force, check := &admincmd.Client{}, false, false
	cmd := bindChange(&cobra.Command{
		Use:   "restore FILE",
		Short: "Merge a backup into the cluster",
		Long: `Verify a file from 'ringmod backup' and merge it into a running cluster. Newer state in
the cluster is kept, so the command can be repeated. Restored purges delete the versions
that they cover. If FILE is -, the backup is read from standard input.

Exit status: 1 if the file is damaged or of another cluster, if a node did not store its
share, or if the cluster already had other content for a version, 0 otherwise.`,
		Example: "  ringmod restore state.backup",
		Args:    requireOne("file; see '%s --help'"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if check {
				return c.CheckBackup(args[0], cmd.InOrStdin())
			}
			return c.Restore(cmd.Context(), args[0], cmd.InOrStdin(), force)
		},
	}, c)
	cmd.Flags().BoolVar(&check, "check", false, "only verify FILE, without a cluster; fail if it is damaged or partial")
	cmd.Flags().BoolVar(&force, "force", false, "accept the backup of another cluster, or of one with other keys")
	cmd.Flags().Lookup("timeout").Usage = "maximum time to wait for each part of the backup"
	return cmd
}
