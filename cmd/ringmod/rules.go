package main

import (
	"time"

	"github.com/spf13/cobra"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/cmd/ringmod/internal/rules"
	"github.com/ringmod/ringmod/internal/config/settings"
)

func rulesCommand() *cobra.Command {
	c := &rules.Checker{}
	rulesFlagSet := false // --rules was on the command line; with only RINGMOD_RULES, the current directory is still checked
	cmd := &cobra.Command{
		Use:   "rules check [PROJECT]",
		Short: "Check a project against rules, or validate a rules file",
		Long: `List the versions in a project that the rules deny, or allow only because of a dry run, a
grace period or an exception. PROJECT is a directory, go.mod, go.work, go.sum, list or
MODULE@VERSION, or - for stdin. The default is the current directory.

The command uses the rules of --gateway, or of the first ringmod gateway in GOPROXY. It
takes the token from --token-file, RINGMOD_TOKEN, GOAUTH or your netrc file.

With --rules, the command uses that file instead of the gateway's rules. If the file has
min-age, vulnerable or licenses rules, it is sent to the gateway for evaluation. For
licenses, the cluster fetches the zips that it lacks. With --rules and no PROJECT, the
command only validates the file.

Exit status: 3 if a version is denied, 2 if the rules file is invalid or PROJECT is missing,
1 if the check fails or is incomplete or the gateway has no rules file, 0 otherwise.`,
		Example: "  ringmod rules check\n" +
			"  ringmod rules check --rules rules.yaml\n" +
			"  ringmod rules check --rules rules.yaml go.mod --json",
		ValidArgs: []string{"check"},
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) == 0 || len(args) > 2 || args[0] != "check" {
				return settings.Usagef("specify 'check' and at most one project: ringmod rules check [PROJECT]")
			}
			return nil
		},
		PreRunE: func(cmd *cobra.Command, _ []string) error {
			c.Out, c.ErrOut = cmd.OutOrStdout(), cmd.ErrOrStderr()
			rulesFlagSet = c.File != ""
			origins, err := completeFlags(cmd)
			if config.MeansCluster(c.File) { // as from a gateway's variable
				c.File, rulesFlagSet = "", false
			}
			if err == nil && c.Timeout <= 0 {
				err = origins.Explain(settings.Usagef("--timeout must be positive, got %v", c.Timeout))
			}
			return err
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			switch {
			case len(args) == 2:
				return c.Check(cmd.Context(), args[1], cmd.InOrStdin())
			case rulesFlagSet:
				return c.Validate()
			default:
				return c.Check(cmd.Context(), ".", nil)
			}
		},
	}
	flags := cmd.Flags()
	flags.SortFlags = false
	flags.Var(settings.Path(&c.File), "rules", "rules `file` to use instead of the gateway's rules")
	flags.BoolVar(&c.JSON, "json", false, "print output as JSON")
	flags.DurationVar(&c.Timeout, "timeout", time.Minute, "maximum time to wait for a response")
	bindGateway(cmd, &c.Flags, "`URL` of a gateway to query, instead of the gateway in GOPROXY")
	return cmd
}
