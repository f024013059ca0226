package main

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/cmd/ringmod/internal/admincmd"
	"github.com/ringmod/ringmod/internal/config/settings"
)

func settingsCommand() *cobra.Command {
	c, change := &admincmd.Client{}, admincmd.SettingsChange{}
	var number, expected uint64
	cmd := &cobra.Command{
		Use:   "settings apply|confirm|show [REVISION]|history",
		Short: "Set or show the tokens and rules of all gateways",
		Long: `'apply' validates the given files, prints what changes, stores them on the nodes, and waits
until every gateway uses them. Omitted settings are kept, and repeating the command changes
nothing. Tokens leave this machine only as hashes. Start the gateways with '--auth-file cluster',
so that they never serve without the tokens. A gateway's local file takes precedence.
A static token that is removed from the file is revoked, and a file that has it again is refused.
Tokens from 'ringmod token create' are kept. The file may have the shortened hashes and hidden
values that 'show' prints.

'confirm' lists the tokens that 'ringmod restore' took from a backup, and lets them read private
modules. Use it if you have no current file to apply, after a preview with --dry-run.

'show' prints the newest or the given revision without its secrets. 'history' lists the last
20 revisions, with who applied them and when.

Exit status: 2 if a file is invalid; 1 if the change was refused, or a member may still serve
private modules with other settings; 0 otherwise.`,
		Example: "  ringmod settings apply --auth-file tokens --rules rules.yaml --dry-run\n" +
			"  ringmod settings apply --auth-file tokens --reason 'revoke the old CI token'\n" +
			"  ringmod settings history",
		ValidArgs: []string{"apply", "confirm", "show", "history"},
		Args: func(cmd *cobra.Command, args []string) error {
			for _, name := range []string{"auth-file", "rules", "gateways"} {
				if f := cmd.Flags().Lookup(name); f.Changed && f.Value.String() == "" { // as from a variable that is not set
					return settings.Usagef("--%s is empty: omit it to keep the setting, or use 'off' to remove it", name)
				}
			}
			valid := len(args) == 1 && slices.Contains(cmd.ValidArgs, args[0])
			if len(args) == 2 && args[0] == "show" {
				number, _ = strconv.ParseUint(args[1], 10, 64)
				valid = number > 0
			}
			switch {
			case !valid:
				return settings.Usagef("specify 'apply', 'confirm', 'history', or 'show' and at most one revision number; see '%s --help'", cmd.CommandPath())
			case args[0] != "apply" && args[0] != "confirm" && (change != admincmd.SettingsChange{} || cmd.Flags().Changed("if-revision")):
				return settings.Usagef("'%s' changes nothing; use these flags with 'apply'", args[0])
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			change.ConfirmRestored = args[0] == "confirm"
			if args[0] == "apply" || change.ConfirmRestored {
				return c.ApplySettings(cmd.Context(), change)
			}
			return c.ShowSettings(cmd.Context(), number, args[0] == "history")
		},
	}
	bindClient(cmd, c)
	readEnvironment := cmd.PreRunE
	cmd.PreRunE = func(cmd *cobra.Command, args []string) error {
		given := change
		if err := readEnvironment(cmd, args); err != nil {
			return err
		}
		if cmd.Flags().Changed("if-revision") {
			change.IfRevision = &expected
		}
		if args[0] != "apply" { // variables name files only for 'apply'
			change.AuthFile, change.RulesFile = given.AuthFile, given.RulesFile
			return nil
		}
		return cmp.Or(
			resolveFile(c, "auth-file", given.AuthFile, &change.AuthFile),
			resolveFile(c, "rules", given.RulesFile, &change.RulesFile),
		)
	}
	flags := cmd.Flags()
	flags.Var(settings.Path(&change.AuthFile), "auth-file", "token `file` for all gateways, or 'off'")
	flags.Var(settings.Path(&change.RulesFile), "rules", "rules `file` for all gateways, or 'off'")
	flags.StringVar(&change.URLs, "gateways", "", "comma-separated `URLs` of the gateways, which one 'ringmod login' then covers, or 'off'")
	flags.StringVar(&change.Reason, "reason", "", "`text` to record with the change")
	flags.Uint64Var(&expected, "if-revision", 0, "fail instead of overwriting a change of the same setting that was made after the revision with this `number`")
	flags.BoolVar(&change.NewSigningKey, "new-signing-key", false, "invalidate all sign-in tokens, as after the theft of a gateway's key")
	flags.BoolVar(&change.Force, "force", false, "bring back revoked tokens, or revoke created ones that a shown file lacks; with 'confirm', replace a later revision that only gateways have")
	flags.BoolVar(&change.DryRun, "dry-run", false, "print what would change, and change nothing")
	c.Timeout = time.Minute // the node may wait for the settings of an unresponsive gateway to expire
	flags.Lookup("timeout").DefValue = c.Timeout.String()
	return cmd
}

// resolveFile checks a file flag of 'settings apply', which had the value given on the command line. It says if a
// variable names the file, because that may be an outdated one that was meant for a gateway.
func resolveFile(c *admincmd.Client, flag, given string, file *string) error {
	switch {
	case config.MeansCluster(given):
		return settings.Usagef("--%s cluster is a setting of gateways: name the file that the cluster should store", flag)
	case config.MeansCluster(*file):
		*file = ""
	case *file != given:
		fmt.Fprintf(c.ErrOut, "Using --%s %s from the variable %s.\n", flag, admincmd.Sanitize(*file), c.Origins.Source(flag))
	}
	return nil
}
