package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/goauth"
	"github.com/ringmod/ringmod/internal/config/goenv"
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
browser is opened. A login also covers the other gateways that it listed.

After a failed request, the go command runs this command again with the request's URL. The
token is then printed only if that URL is below one of these gateways. The go command hides
this command's errors; add --print-token to see them.

After a login, --print-token prints a new token, and its lifetime on stderr. Add
--read-only for an image build; only such a token can outlast the provider's ID token.
Tokens from the other sources are printed unchanged.`,
		Example: "  export GOAUTH='ringmod auth --gateway https://go.example.com'\n" +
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
	flags.Var(settings.Text(&helper.Gateway), "gateway", "https:// `URL` of the gateway, as in GOPROXY (required)")
	flags.Var(settings.Text(&helper.Audience), "audience", "`audience` to request from GitHub Actions (default: the scheme and host of --gateway)")
	flags.Var(settings.Path(&helper.TokenFile), "token-file", "`file` that contains the token, such as a projected Kubernetes service account token")
	flags.Var(settings.Text(&helper.Token), "token", "`token` for the gateway; prefer RINGMOD_TOKEN, because other users can see command lines")
	flags.BoolVar(&helper.PrintToken, "print-token", false, "print only the token, for RINGMOD_TOKEN or a netrc file")
	flags.DurationVar(&helper.Lifetime, "lifetime", 0, "lifetime of a login's printed token (default: the longest that the operator allows)")
	flags.BoolVar(&helper.ReadOnly, "read-only", false, "omit your publish and admin grants from a login's printed token")
	flags.BoolVar(&helper.NetrcOnce, "netrc-once", false, "act as 'netrc' in GOAUTH, but without displacing a login after a failed request")
	return cmd
}

func loginCommand() *cobra.Command {
	var device bool
	cmd := &cobra.Command{
		Use:   "login URL",
		Short: "Sign in to a gateway with your company account",
		Long: `Sign in at the identity provider of the gateway at URL, and print the command that makes
the go command use the account. Only you can read the stored credentials.

The sign-in covers URL and the gateways that the operator has set for the cluster. To name
several gateways of one cluster yourself, separate them with '|'.

The command opens the browser that the environment variable BROWSER names, or else the
default browser. On a machine without a browser, it prints a code to enter on another
device.`,
		Example: "  ringmod login https://go.example.com\n" +
			"  ringmod login 'https://go.eu.example.com|https://go.us.example.com'",
		Args: argCount(1, 1, settings.Usagef("specify one gateway: ringmod login https://go.example.com")),
		RunE: func(cmd *cobra.Command, args []string) error {
			login := goauth.Login{
				Dir: goauth.AccountsDir(), Program: programForGo(), Device: device, Browser: goauth.SystemBrowser(cmd.Context(), os.Getenv),
				Out: cmd.OutOrStdout(), Prompts: cmd.ErrOrStderr(), Getenv: os.Getenv, Netrc: netrc.Path(),
			}
			var err error
			if login.GoEnv, err = goenv.Current(cmd.Context()); err != nil {
				cmd.PrintErrf("warning: cannot run 'go env', so the printed command may not preserve your settings: %v\n", err)
			}
			login.DefaultProxy, _ = goenv.DefaultProxy(cmd.Context()) // without it, all entries are preserved
			return login.SignIn(cmd.Context(), args[0])
		},
	}
	cmd.Flags().BoolVar(&device, "device", false, "print a code to enter on another device, instead of opening a browser")
	return cmd
}

// programForGo returns this program as a word of GOAUTH. The path is absolute, because editors often have another PATH than the shell.
func programForGo() string {
	path, err := exec.LookPath(os.Args[0]) // os.Executable would resolve the link that a package manager keeps across upgrades
	if err == nil {
		path, err = filepath.Abs(path)
	}
	switch {
	case err != nil || strings.ContainsAny(path, `'";`):
		return "ringmod"
	case strings.Contains(path, " "):
		return `"` + path + `"`
	default:
		return path
	}
}

func logoutCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "logout [URL]",
		Short: "Delete the credentials that login has stored",
		Long: `Delete your credentials for the cluster at URL, or for all clusters, and revoke them at the
identity provider if it supports that.`,
		Example: "  ringmod logout https://go.example.com",
		Args:    argCount(0, 1, settings.Usagef("specify one gateway, or none for all: ringmod logout https://go.example.com")),
		RunE: func(cmd *cobra.Command, args []string) error {
			login := goauth.Login{Dir: goauth.AccountsDir(), Out: cmd.OutOrStdout(), Prompts: cmd.ErrOrStderr()}
			return login.SignOut(cmd.Context(), args)
		},
	}
}
