package main

import (
	"os"

	"github.com/spf13/cobra"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/goauth"
	"github.com/ringmod/ringmod/internal/config/netrc"
	"github.com/ringmod/ringmod/internal/config/settings"
)

func authCommand() *cobra.Command {
	helper := goauth.Helper{Getenv: os.Getenv, Accounts: goauth.AccountsDir(), Netrc: netrc.Path()}
	cmd := &cobra.Command{
		Use:   "auth [URL]",
		Short: "Provide a token to the go command (GOAUTH)",
		Long: `Print credentials for --gateway in the format of GOAUTH (Go 1.24 or later).

The token comes from --token-file, RINGMOD_TOKEN, GitHub Actions or 'ringmod login', in
that order. Tokens from the last two are renewed before they expire and after a 401. No
browser is opened. To cover several gateways, separate them with '|' as in GOPROXY. A login
also covers the other gateways that it listed.

After a failed request, the go command runs this command again with the request's URL. The
token is then printed only if that URL is below one of these gateways. The go command hides
this command's errors; add --print-token to see them.

After a login, --print-token prints a new token, and its lifetime on stderr. Add
--read-only for an image build; only such a token can outlast the provider's ID token.
Tokens from the other sources are printed unchanged.`,
		Example: "  export GOAUTH='ringmod auth --gateway https://go.example.com'\n" +
			"  export GOAUTH='ringmod auth --gateway https://go.eu.example.com|https://go.us.example.com'\n" +
			"  ringmod auth --gateway https://go.example.com --print-token",
		Args: argCount(0, 1, settings.Usagef("specify the gateway with a flag: ringmod auth --gateway URL")),
		PreRunE: func(cmd *cobra.Command, _ []string) error {
			_, err := completeFlags(cmd)
			return err
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			helper.Notes = cmd.ErrOrStderr()
			return helper.Run(cmd.Context(), args, cmd.InOrStdin(), cmd.OutOrStdout())
		},
	}
	flags := cmd.Flags()
	flags.SortFlags = false
	flags.Var(settings.Text(&helper.Gateway), "gateway", "https:// `URL` of the gateway, or several separated by '|', as in GOPROXY (required)")
	flags.Var(settings.Text(&helper.Audience), "audience", "`audience` to request from GitHub Actions (default: the scheme and host of the first gateway)")
	flags.Var(settings.Path(&helper.TokenFile), "token-file", "`file` that contains the token, such as a projected Kubernetes service account token")
	flags.Var(settings.Text(&helper.Token), "token", "`token` for the gateway; prefer RINGMOD_TOKEN, because other users can see command lines")
	flags.BoolVar(&helper.PrintToken, "print-token", false, "print only the token, for RINGMOD_TOKEN or a netrc file")
	flags.DurationVar(&helper.Lifetime, "lifetime", 0, "lifetime of a login's printed token (default: the longest that the operator allows)")
	flags.BoolVar(&helper.ReadOnly, "read-only", false, "omit your publish and admin grants from a login's printed token")
	flags.BoolVar(&helper.NetrcOnce, "netrc-once", false, "act as 'netrc' in GOAUTH, but without displacing a login after a failed request")
	return cmd
}
