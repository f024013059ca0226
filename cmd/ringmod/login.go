package main

import (
	"bufio"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/doctor"
	"github.com/ringmod/ringmod/cmd/ringmod/internal/goauth"
	"github.com/ringmod/ringmod/internal/config/goenv"
	"github.com/ringmod/ringmod/internal/config/netrc"
	"github.com/ringmod/ringmod/internal/config/settings"
)

func loginCommand() *cobra.Command {
	var login goauth.Login
	cmd := &cobra.Command{
		Use:   "login URL",
		Short: "Sign in to a gateway, and set up the go command for it",
		Long: `Sign in to the gateway at URL, save the settings that make the go command use it, and check
them as 'ringmod doctor' does. Your other private modules keep bypassing the gateway. Only you
can read the stored credentials.

If the gateway has a company sign-in, the command opens the browser that the environment
variable BROWSER names, or else the default browser. On a machine without a browser, it prints
a code to enter on another device. If the gateway takes only static tokens, the command uses
--token-file or RINGMOD_TOKEN, or asks for one.

The sign-in covers URL and the gateways that the operator has set for the cluster. To name
several gateways of one cluster yourself, separate them with '|'.

Exit status: 0 once the credentials are stored, even after a warning; 1 otherwise.`,
		Example: "  ringmod login https://go.example.com\n" +
			"  ringmod login 'https://go.eu.example.com|https://go.us.example.com'",
		Args: argCount(1, 1, settings.Usagef("specify one gateway: ringmod login https://go.example.com")),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := describeMachine(cmd, &login); err != nil {
				cmd.PrintErrf("warning: cannot run 'go env', so the new settings may not preserve yours: %v\n", err)
			}
			login.Program, login.Netrc, login.Browser = programForGo(), netrc.Path(), goauth.SystemBrowser(cmd.Context(), os.Getenv)
			login.AskToken = func() (string, error) { return readSecret(cmd.InOrStdin()) }
			login.DefaultProxy, _ = goenv.DefaultProxy(cmd.Context()) // without it, all entries are preserved
			saved, err := login.SignIn(cmd.Context(), args[0])
			if saved {
				doctor.Warn(cmd.Context(), cmd.ErrOrStderr())
			}
			return err
		},
	}
	flags := cmd.Flags()
	flags.BoolVar(&login.Device, "device", false, "print a code to enter on another device, instead of opening a browser")
	flags.Var(settings.Path(&login.TokenFile), "token-file", "`file` that contains a static token, to use instead of a company account")
	flags.BoolVar(&login.Print, "print", false, "print the 'go env -w' command, instead of saving the settings")
	return cmd
}

// describeMachine sets what login and logout both need. It fails if there is no go command, but sets the rest.
func describeMachine(cmd *cobra.Command, login *goauth.Login) (err error) {
	login.Dir, login.Out, login.Prompts, login.Getenv = goauth.AccountsDir(), cmd.OutOrStdout(), cmd.ErrOrStderr(), os.Getenv
	login.GoEnv, err = goenv.Current(cmd.Context())
	return err
}

// readSecret reads one line, which a terminal does not show.
func readSecret(in io.Reader) (string, error) {
	if file, ok := in.(*os.File); ok && term.IsTerminal(int(file.Fd())) {
		line, err := term.ReadPassword(int(file.Fd()))
		return string(line), err
	}
	lines := bufio.NewScanner(in)
	lines.Scan()
	return lines.Text(), lines.Err()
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
		Short: "Undo login",
		Long: `Delete your credentials for the cluster at URL, or for all clusters, and revoke them at the
identity provider if it supports that.

The go command gets back its earlier settings, except those that you have changed since the
login. The cluster's private modules are added to GOPRIVATE, so that their names reach no
public proxy.`,
		Example: "  ringmod logout https://go.example.com",
		Args:    argCount(0, 1, settings.Usagef("specify one gateway, or none for all: ringmod logout https://go.example.com")),
		RunE: func(cmd *cobra.Command, args []string) error {
			var login goauth.Login
			if err := describeMachine(cmd, &login); err != nil {
				cmd.PrintErrf("warning: cannot run 'go env', so its settings are not restored: %v\n", err)
			}
			return login.SignOut(cmd.Context(), args)
		},
	}
}
