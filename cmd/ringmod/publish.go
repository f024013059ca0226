package main

import (
	"time"

	"github.com/spf13/cobra"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/admincmd"
	"github.com/ringmod/ringmod/cmd/ringmod/internal/gatewayclient"
	"github.com/ringmod/ringmod/internal/config/settings"
)

func publishCommand() *cobra.Command {
	c := &admincmd.Client{}
	var opts admincmd.PublishOptions
	cmd := &cobra.Command{
		Use:   "publish DIR MODULE@VERSION",
		Short: "Publish a directory as a module version",
		Long: `Create a module zip from DIR, following the rules of the go command, and store it in the
cluster's archive (--archive on the nodes). A clean git checkout gets the same hash as
its tag.

The command reports each omitted file, and each included file that is git-ignored or not
committed. An uncommitted file that may contain secrets, such as .env, is omitted if it is
git-ignored, and otherwise fails the command.
Published versions are immutable, so check with --dry-run first.

By default, publish connects to a node as an operator. With --gateway, it authenticates
with a token from --token-file, RINGMOD_TOKEN, GOAUTH or your netrc file.

Exit status: 0 if the cluster has the version with this content or the dry run passed, 1
otherwise.`,
		Example: "  ringmod publish . example.com/lib@v1.0.0 --dry-run\n" +
			"  ringmod publish . example.com/lib@v1.0.0 --gateway https://go.example.com --token-file token\n" +
			"  ringmod publish gen/api example.com/api/v2@v2.3.0 --addr node1.example.com:8082",
		Args: argCount(2, 2, settings.Usagef("specify a directory and a version: ringmod publish DIR MODULE@VERSION")),
		RunE: func(cmd *cobra.Command, args []string) error {
			return c.Publish(cmd.Context(), args[0], args[1], opts)
		},
	}
	bindChange(cmd, c)
	flags := cmd.Flags()
	bindGateway(cmd, &opts.Flags, "`URL` of a gateway to publish through, instead of --addr")
	flags.BoolVar(&opts.DryRun, "dry-run", false, "print the files and the hash without contacting the cluster")
	flags.BoolVar(&opts.IncludeSecrets, "include-secrets", false, "publish uncommitted files that may contain secrets, such as .env")
	flags.BoolVar(&opts.ExcludeIgnored, "exclude-ignored", false, "omit all git-ignored files, including generated code")
	flags.BoolVar(&opts.NoGit, "no-git", false, "read every file from disk, even in a git checkout")
	c.Timeout = 10 * time.Minute
	flags.Lookup("timeout").DefValue = c.Timeout.String()
	return cmd
}

// bindGateway adds the flags that select a gateway and a token. cmd.PreRunE must already be set.
func bindGateway(cmd *cobra.Command, opts *gatewayclient.Flags, usage string) {
	flags := cmd.Flags()
	flags.Var(settings.Text(&opts.Gateway), "gateway", usage)
	flags.Var(settings.Path(&opts.TokenFile), "token-file", "`file` that contains the token for the gateway")
	flags.Var(settings.Text(&opts.Token), "token", "`token` for the gateway; prefer RINGMOD_TOKEN, because other users can see command lines")

	readEnvironment := cmd.PreRunE
	cmd.PreRunE = func(cmd *cobra.Command, args []string) error {
		addr, gateway := flags.Changed("addr"), flags.Changed("gateway")
		if addr && gateway {
			return settings.Usagef("use either --addr or --gateway")
		}
		err := readEnvironment(cmd, args)
		if addr { // the command line overrides RINGMOD_GATEWAY
			opts.Gateway = ""
		}
		return err
	}
}
