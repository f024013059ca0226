package main

import (
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/admincmd"
	"github.com/ringmod/ringmod/internal/config/settings"
)

func settingsCommand() *cobra.Command {
	c, change := &admincmd.Client{}, admincmd.SettingsChange{}
	var number uint64
	cmd := bindClient(&cobra.Command{
		Use:   "settings apply|show [REVISION]|history",
		Short: "Set or show the tokens and rules of all gateways",
		Long: `'apply' validates the given files, prints what changes, stores them on the nodes, and waits
until every gateway uses them. Omitted settings are kept, and repeating the command changes
nothing. Tokens leave this machine only as hashes. A gateway's own --auth-file or --rules
takes precedence.

'show' prints the newest or the given revision without its secrets. 'history' lists the last
20 revisions, with who applied them and when.

Exit status: 2 if a file is invalid; 1 if a member did not respond, runs an older release, or
has its own file without --own-settings; 0 otherwise.`,
		Example: "  ringmod settings apply --auth-file tokens --rules rules.yaml --dry-run\n" +
			"  ringmod settings apply --auth-file tokens --reason 'revoke the old CI token'\n" +
			"  ringmod settings history",
		ValidArgs: []string{"apply", "show", "history"},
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
				return settings.Usagef("specify 'apply', 'history', or 'show' and at most one revision number; see '%s --help'", cmd.CommandPath())
			case args[0] != "apply" && change != admincmd.SettingsChange{}:
				return settings.Usagef("'%s' changes nothing; use these flags with 'apply'", args[0])
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if args[0] == "apply" {
				return c.ApplySettings(cmd.Context(), change)
			}
			return c.ShowSettings(cmd.Context(), number, args[0] == "history")
		},
	}, c)
	flags := cmd.Flags()
	flags.Var(settings.Path(&change.AuthFile), "auth-file", "token `file` for all gateways, or 'off' to require no tokens")
	flags.Var(settings.Path(&change.RulesFile), "rules", "rules `file` for all gateways, or 'off'")
	flags.StringVar(&change.URLs, "gateways", "", "comma-separated `URLs` of the gateways, which one 'ringmod login' then covers, or 'off'")
	flags.StringVar(&change.Reason, "reason", "", "`text` to record with the change")
	flags.BoolVar(&change.NewSigningKey, "new-signing-key", false, "invalidate all sign-in tokens, as after the theft of a gateway's key")
	flags.BoolVar(&change.DryRun, "dry-run", false, "print what would change, and change nothing")
	c.Timeout = 30 * time.Second // the node waits for unresponsive members several times
	flags.Lookup("timeout").DefValue = c.Timeout.String()
	return cmd
}
