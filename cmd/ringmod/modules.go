package main

import (
	"math"
	"os"

	"github.com/spf13/cobra"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/admincmd"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/modules/modname"
)

func explainCommand() *cobra.Command {
	c := &admincmd.Client{}
	return bindClient(&cobra.Command{
		Use:   "explain MODULE[@VERSION]",
		Short: "Show where a module is cached and why a fetch failed",
		Long: `Query all nodes about a module version. For each file, show which nodes should store it,
which nodes do and since when, its hash, the upstream that it came from, any cached
"not found" response, and the last fetch error.

Without a version, show the module's version list, @latest and all cached versions. A
request path or URL, as printed by the go command, selects a single file. Repository
URLs and module documentation URLs are also accepted.`,
		Example: "  ringmod explain golang.org/x/mod@v0.42.0\n" +
			"  ringmod explain golang.org/x/mod\n" +
			"  ringmod explain http://127.0.0.1:8080/golang.org/x/mod/@v/v0.42.0.zip\n" +
			"  ringmod explain golang.org/x/mod@v0.42.0 --json",
		Args: requireModule,
		RunE: func(cmd *cobra.Command, args []string) error {
			n, err := admincmd.OneModule(cmd.Use, args)
			if err != nil {
				return err
			}
			return c.Explain(cmd.Context(), n)
		},
	}, c)
}

func requireModule(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return settings.Usagef("specify a module: ringmod %s", cmd.Use)
	}
	return nil
}

func purgeCommand() *cobra.Command {
	c := &admincmd.Client{}
	var o admincmd.PurgeOptions
	var list bool
	cmd := &cobra.Command{
		Use:   "purge MODULE[@VERSION]",
		Short: "Delete a module or version and block it",
		Long: `Delete files from all nodes, gateways and the archive, and block them until --lift.
Requests return 410 with the reason, and version lists and @latest omit the version. You
can purge a version before it is cached.

The go.mod file of a public version that the checksum database covers stays available,
because the go command reads it even to upgrade. --include-go-mod purges it too.

Without a version, the whole module is purged. MODULE/... selects all modules under a
path, and a request path or URL selects a single file. Checksum records and files that
clients have already downloaded remain.

Unreachable nodes are listed in the output. They can serve the purged files until they
reconnect to another node. A restarted node waits up to 5 seconds for another node, and
then starts serving even if it has reached none.

A gateway that vanished without stopping may only be cut off. It is listed as unconfirmed
until it returns, restarts or is named in 'ringmod forget'.

--lift ends a block. It cannot restore a version from 'ringmod publish', which has no
other source. Deleting such a version needs --yes, or a confirmation on a terminal.

--list shows active purges and those lifted in the last 30 days, with operator and
reason.

Exit status: 0 if all members and the archive confirmed, 1 otherwise.`,
		Example: "  ringmod purge example.com/leaked@v1.2.3 --reason \"contains a password, use v1.2.4\"\n" +
			"  ringmod purge example.com/leaked\n" +
			"  ringmod purge example.com/leaked@v1.2.3 --lift\n" +
			"  ringmod purge --list",
		Args: func(cmd *cobra.Command, args []string) error {
			if list {
				return nil
			}
			return requireModule(cmd, args)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if list {
				return c.Purges(cmd.Context(), args)
			}
			n, err := admincmd.ParsePurgeName(cmd.Use, args)
			if err != nil {
				return err
			}
			if o.Force && !o.Lift {
				return settings.Usagef("--force applies only to --lift; to skip the confirmation, use --yes")
			}
			if in, ok := cmd.InOrStdin().(*os.File); ok && !c.JSON && admincmd.IsTerminal(in) && admincmd.IsTerminal(c.ErrOut) {
				o.Confirm = in
			}
			return c.Purge(cmd.Context(), n, o)
		},
	}
	cmd.Flags().Var(settings.Text(&o.Reason), "reason", "`text` shown to developers who request the module")
	cmd.Flags().BoolVar(&o.Lift, "lift", false, "lift an earlier purge")
	cmd.Flags().BoolVar(&o.Force, "force", false, "with --lift: lift even if the archive may still contain the purged files")
	cmd.Flags().BoolVar(&o.DryRun, "dry-run", false, "show what would be deleted and what would break, and purge nothing")
	cmd.Flags().BoolVar(&o.IncludeGoMod, "include-go-mod", false, "also purge the go.mod file of a public version")
	cmd.Flags().BoolVar(&o.Yes, "yes", false, "delete published versions without confirmation")
	cmd.Flags().BoolVar(&list, "list", false, "list purges instead of adding one")
	cmd.MarkFlagsMutuallyExclusive("list", "dry-run")
	cmd.MarkFlagsMutuallyExclusive("lift", "dry-run")
	cmd.MarkFlagsMutuallyExclusive("list", "lift")
	cmd.MarkFlagsMutuallyExclusive("list", "include-go-mod")
	cmd.MarkFlagsMutuallyExclusive("lift", "include-go-mod")
	cmd.MarkFlagsMutuallyExclusive("list", "reason")
	bindClient(cmd, c)
	return cmd
}

func refreshCommand() *cobra.Command {
	c := &admincmd.Client{}
	return bindClient(&cobra.Command{
		Use:   "refresh MODULE...",
		Short: "Refresh cached version lists from upstream",
		Long: `Invalidate a module's cached version list, @latest and 404 responses on all nodes and
gateways, and query upstream again. Run it after releasing a version to make the version
available immediately. Otherwise, version lists and @latest are refreshed within 60
seconds.

MODULE@VERSION also checks that the version, branch or commit exists. PATH/... selects
all modules under a path.

Exit status: 1 if upstream is unreachable, the module or version does not exist, or a
member was not notified; 0 otherwise.`,
		Example: "  ringmod refresh example.com/m\n" +
			"  ringmod refresh example.com/m@v1.2.3\n" +
			"  ringmod refresh example.com/team/... --json",
		Args: argCount(1, math.MaxInt, settings.Usagef("specify at least one module: ringmod refresh MODULE...")),
		RunE: func(cmd *cobra.Command, args []string) error {
			names, err := modname.ParseAll(args)
			if err != nil {
				return settings.Usagef("%w", err)
			}
			return c.Refresh(cmd.Context(), names)
		},
	}, c)
}

func auditCommand() *cobra.Command {
	c := &admincmd.Client{}
	var modules []string
	var now bool
	cmd := &cobra.Command{
		Use:   "audit [MODULE...]",
		Short: "List cached versions that were retagged or deleted upstream",
		Long: `List cached versions whose tag now points to a different commit, or that no longer exist
at any upstream. The cached files are still served.

Nodes check every version in the background every 14 days. With --now, they check the
given modules, or all modules, immediately at a limited rate. MODULE/... selects all
modules under a path.

The REQUESTS column estimates the recent requests for a version. The weight of each
request halves every day.

Exit status: 1 if a node did not respond or upstream was unreachable, 0 otherwise.
Findings do not affect the exit status.`,
		Example: "  ringmod audit\n" +
			"  ringmod audit --now example.com/lib example.com/team/...\n" +
			"  ringmod audit --json | jq '.findings[] | select(.closed_age == null)'",
		Args: func(_ *cobra.Command, args []string) (err error) {
			modules, err = admincmd.Modules(args)
			return err
		},
		RunE: func(cmd *cobra.Command, _ []string) error {
			return c.Audit(cmd.Context(), modules, now)
		},
	}
	bindClient(cmd, c)
	cmd.Flags().BoolVar(&now, "now", false, "check upstream now instead of reporting only earlier findings")
	cmd.Flags().Lookup("timeout").Usage = "maximum time to wait between progress updates"
	return cmd
}
