package main

import (
	"math"
	"os"

	"github.com/spf13/cobra"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/operate"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/modules/modname"
)

func explainCommand() *cobra.Command {
	c := &operate.Client{}
	return bindClient(&cobra.Command{
		Use:   "explain MODULE[@VERSION]",
		Short: "Tell where a module belongs, which nodes hold it, and why it could not be fetched",
		Long: "explain asks all nodes about the files of a version, or about list and latest of a module, with the\n" +
			"versions of it that are held:\n" +
			"which nodes should hold them, which do, since when, from where and with which hash, which say\n" +
			"that there is no such thing, and how the last attempt to fetch it failed.\n\n" +
			"The path or URL of a request, as the go command prints it, stands for that file alone. Links to a\n" +
			"repository or to a page about a module are taken as well.",
		Example: "  ringmod explain golang.org/x/mod@v0.42.0\n" +
			"  ringmod explain golang.org/x/mod\n" +
			"  ringmod explain http://127.0.0.1:8080/golang.org/x/mod/@v/v0.42.0.zip\n" +
			"  ringmod explain golang.org/x/mod@v0.42.0 --json",
		Args: needModule,
		RunE: func(cmd *cobra.Command, args []string) error {
			n, err := operate.OneModule(cmd.Use, args)
			if err != nil {
				return err
			}
			return c.Explain(cmd.Context(), n)
		},
	}, c)
}

// needModule refuses a command line without arguments.
func needModule(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return settings.Usagef("name one module: ringmod %s", cmd.Use)
	}
	return nil
}

func purgeCommand() *cobra.Command {
	c := &operate.Client{}
	var o operate.PurgeOptions
	var list, yes bool
	cmd := &cobra.Command{
		Use:   "purge MODULE[@VERSION]",
		Short: "Delete a module or version and block it for 30 days",
		Long: "Purge deletes files from all nodes, gateways and the archive, and blocks them for 30 days.\n" +
			"Requests get 410 with the reason, and lists and @latest omit the version. Nodes that cannot be\n" +
			"reached are named; they apply the purge when they next reach another node. You can purge a\n" +
			"version before it is cached.\n\n" +
			"Without a version, the whole module is purged; MODULE/... covers all modules below a path, and\n" +
			"the path or URL of a request covers that file only. Checksum records and the copies that\n" +
			"developers have downloaded remain.\n\n" +
			"A published version has no other source, and --lift does not restore it. On a terminal, purge\n" +
			"asks before it deletes one.\n\n" +
			"--list shows the purges in force and those lifted within 30 days, with operator and reason.\n\n" +
			"Exit status: 0 if all nodes and the archive confirmed, 1 otherwise.",
		Example: "  ringmod purge example.com/leaked@v1.2.3 --reason \"holds a password, use v1.2.4\"\n" +
			"  ringmod purge example.com/leaked\n" +
			"  ringmod purge example.com/leaked@v1.2.3 --lift\n" +
			"  ringmod purge --list",
		Args: func(cmd *cobra.Command, args []string) error {
			if list {
				return nil
			}
			return needModule(cmd, args)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if list {
				return c.Purges(cmd.Context(), args)
			}
			n, err := operate.Purgeable(cmd.Use, args)
			if err != nil {
				return err
			}
			if o.Force && !o.Lift {
				return settings.Usagef("--force applies only to --lift; to skip the confirmation, use --yes")
			}
			if in, ok := cmd.InOrStdin().(*os.File); ok && !yes && !c.JSON && operate.IsTerminal(in) && operate.IsTerminal(c.ErrOut) {
				o.Confirm = in
			}
			return c.Purge(cmd.Context(), n, o)
		},
	}
	cmd.Flags().Var(settings.Text(&o.Reason), "reason", "`text` shown to developers who request the module")
	cmd.Flags().BoolVar(&o.Lift, "lift", false, "end an earlier purge")
	cmd.Flags().BoolVar(&o.Force, "force", false, "with --lift: lift even if the archive may still contain the purged files")
	cmd.Flags().BoolVar(&o.DryRun, "dry-run", false, "show what would be deleted, and change nothing")
	cmd.Flags().BoolVar(&yes, "yes", false, "delete published versions without asking")
	cmd.Flags().BoolVar(&list, "list", false, "list purges instead of adding one")
	cmd.MarkFlagsMutuallyExclusive("list", "dry-run")
	cmd.MarkFlagsMutuallyExclusive("lift", "dry-run")
	cmd.MarkFlagsMutuallyExclusive("list", "lift")
	cmd.MarkFlagsMutuallyExclusive("list", "reason")
	bindClient(cmd, c)
	return cmd
}

func refreshCommand() *cobra.Command {
	c := &operate.Client{}
	return bindClient(&cobra.Command{
		Use:   "refresh MODULE...",
		Short: "Look again at what upstream says of modules, now",
		Long: "refresh is for who has published a version and does not want to wait: lists and @latest\n" +
			"are refreshed within 60 s anyway. All nodes and gateways ask upstream again for what they\n" +
			"remember of the module, its 404s included. MODULE is a module path, MODULE@VERSION to see\n" +
			"whether that version, branch or commit is there, or PATH/... for all modules of that path\n" +
			"and below it.\n" +
			"The exit status is 1 when upstream could not be asked, knows of no such thing, or a member\n" +
			"was not told.",
		Example: "  ringmod refresh example.com/m\n" +
			"  ringmod refresh example.com/m@v1.2.3\n" +
			"  ringmod refresh example.com/team/... --json",
		Args: arguments(1, math.MaxInt, settings.Usagef("name at least one module: ringmod refresh MODULE...")),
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
	c := &operate.Client{}
	var modules []string
	var now bool
	cmd := &cobra.Command{
		Use:   "audit [MODULE...]",
		Short: "List the versions that upstream has moved or removed though they are held",
		Long: "audit tells of which versions upstream says something else than when they were fetched: the\n" +
			"tag is another commit now, or every source says that there is no such version. What is held\n" +
			"stays and is served on. Nodes look at each version within 14 days by themselves; with --now\n" +
			"they do it at once, for the modules that are named or for all, gently, and what they have\n" +
			"found comes at the end.\n\n" +
			"MODULE/... is all modules below a path. REQUESTS is about how often the version was asked\n" +
			"for lately: a request counts half for every day that it lies back.\n\n" +
			"Exit status: 0 when all nodes have answered, whatever was found; 1 when some have not, or\n" +
			"upstream could not be asked.",
		Example: "  ringmod audit\n" +
			"  ringmod audit --now example.com/lib example.com/team/...\n" +
			"  ringmod audit --json | jq '.findings[] | select(.closed_age == null)'",
		Args: func(_ *cobra.Command, args []string) (err error) {
			modules, err = operate.Modules(args)
			return err
		},
		RunE: func(cmd *cobra.Command, _ []string) error {
			return c.Audit(cmd.Context(), modules, now)
		},
	}
	bindClient(cmd, c)
	cmd.Flags().BoolVar(&now, "now", false, "ask upstream about all these versions at once")
	cmd.Flags().Lookup("timeout").Usage = "how `long` to wait for a sign of life"
	return cmd
}
