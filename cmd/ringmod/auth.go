package main

import (
	"os"

	"github.com/spf13/cobra"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/goauth"
	"github.com/ringmod/ringmod/internal/config/settings"
)

func authCommand() *cobra.Command {
	helper := goauth.Helper{Getenv: os.Getenv}
	cmd := &cobra.Command{
		Use:   "auth [URL]",
		Short: "Provide a CI job's token to the go command (GOAUTH)",
		Long: `Print credentials for --gateway in the format of GOAUTH (Go 1.24 or later).

The token comes from --token-file, RINGMOD_TOKEN or GitHub Actions, in that order. A token
from GitHub Actions is cached for the job, and renewed before it expires and after a 401.

The go command appends the URL of a failed request. The token is issued only if that URL is
below --gateway. The go command hides this command's errors; run it directly to see them.`,
		Example: "  export GOAUTH='ringmod auth --gateway https://go.example.com'\n" +
			"  ringmod auth --gateway https://go.example.com --print-token",
		Args: argCount(0, 1, settings.Usagef("specify the gateway with a flag: ringmod auth --gateway URL")),
		PreRunE: func(cmd *cobra.Command, _ []string) error {
			_, err := completeFlags(cmd)
			return err
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			return helper.Run(cmd.Context(), args, cmd.InOrStdin(), cmd.OutOrStdout())
		},
	}
	flags := cmd.Flags()
	flags.SortFlags = false
	flags.Var(settings.Text(&helper.Gateway), "gateway", "https:// `URL` of the gateway, as in GOPROXY (required)")
	flags.Var(settings.Text(&helper.Audience), "audience", "`audience` to request from GitHub Actions (default: the scheme and host of --gateway)")
	flags.Var(settings.Path(&helper.TokenFile), "token-file", "`file` that contains the token, such as a projected Kubernetes service account token")
	flags.Var(settings.Text(&helper.Token), "token", "`token` for the gateway; prefer RINGMOD_TOKEN, because other users can see command lines")
	flags.BoolVar(&helper.PrintToken, "print-token", false, "print only the token, for RINGMOD_TOKEN or a netrc file")
	return cmd
}
