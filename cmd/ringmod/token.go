package main

import (
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/admincmd"
	"github.com/ringmod/ringmod/internal/config/settings"
)

func tokenCommand() *cobra.Command {
	c, edit := &admincmd.Client{}, admincmd.TokenEdit{}
	cmd := &cobra.Command{
		Use:   "token create NAME|list|revoke NAME...",
		Short: "Create, list or revoke the tokens of all gateways",
		Long: `Edit the static tokens in the shared settings, without the file that was last applied.

'create' prints a new token once, after every node has stored its hash. The token is the only
text on standard output. 'ringmod settings apply' keeps such a token if its file lacks it.

'list' shows the lines that grant access, without their secrets.

'revoke' removes the tokens with the given names or shortened hashes, and waits until no gateway
accepts them. It also works while nodes are cut off, and can be repeated.

Exit status: 1 if the change was refused, or a member may still accept a revoked token;
0 otherwise.`,
		Example: "  ringmod token create ci --expires 90d\n" +
			"  ringmod token create release --modules git.example.com --publish git.example.com/team\n" +
			"  ringmod token revoke ci --reason 'leaked in a log'",
		ValidArgs: []string{"create", "list", "revoke"},
		Args: func(cmd *cobra.Command, args []string) error {
			action := strings.Join(args[:min(len(args), 1)], "")
			valid := map[string]bool{"create": len(args) == 2, "list": len(args) == 1, "revoke": len(args) > 1}
			if !valid[action] {
				return settings.Usagef("specify 'create NAME', 'list' or 'revoke NAME'; see '%s --help'", cmd.CommandPath())
			}
			for _, name := range []string{"modules", "publish", "expires", "admin", "force"} {
				switch f := cmd.Flags().Lookup(name); {
				case f.Changed && action != "create":
					return settings.Usagef("--%s applies only to 'create'", name)
				case f.Changed && f.Value.String() == "": // as from a variable that is not set
					return settings.Usagef("--%s is empty: omit it, or give it a value", name)
				}
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			switch args[0] {
			case "create":
				return c.CreateToken(cmd.Context(), args[1], edit)
			case "revoke":
				return c.RevokeTokens(cmd.Context(), args[1:], edit)
			}
			return c.ListTokens(cmd.Context())
		},
	}
	bindClient(cmd, c)
	flags := cmd.Flags()
	flags.StringVar(&edit.Modules, "modules", "*", "comma-separated `patterns` of the modules that the token may read; ! excludes")
	flags.StringVar(&edit.Publish, "publish", "", "comma-separated `patterns` of the modules that it may publish")
	flags.StringVar(&edit.Expires, "expires", "", "its `lifetime`, such as 90d, or its last day, such as 2030-01-31 (default: never)")
	flags.BoolVar(&edit.Admin, "admin", false, "let it see readers and the details of the cluster")
	flags.StringVar(&edit.Reason, "reason", "", "`text` to record with the change")
	flags.BoolVar(&edit.Force, "force", false, "create the first token although clients without one are then refused")
	flags.BoolVar(&edit.DryRun, "dry-run", false, "print what would change, and change nothing")
	c.Timeout = time.Minute // as for settings
	flags.Lookup("timeout").DefValue = c.Timeout.String()
	return cmd
}
