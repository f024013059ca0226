// Command ringmod runs and administers a distributed cache for Go modules. Run "ringmod --help" for
// the list of commands.
//
// This package defines the flags and help of all commands, reads the operator's profile, and sets up a
// server's log and garbage collector. It implements dev, and the commands that write key files: init, rotate
// and certs. Package daemon validates and runs the servers, and the packages under cmd/ringmod/internal
// implement the other commands.
//
// The exit status is 0 on success, 1 on failure, and 2 for a usage error, such as an invalid flag,
// environment variable or configuration file. "ringmod vuln" and "ringmod rules check" exit with 3
// if they have findings. Errors are printed as one line on standard error.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/admincmd"
	"github.com/ringmod/ringmod/cmd/ringmod/internal/catalogcmd"
	"github.com/ringmod/ringmod/cmd/ringmod/internal/rules"
	"github.com/ringmod/ringmod/cmd/ringmod/internal/winsvc"
	"github.com/ringmod/ringmod/gateway/webui/render"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/modules/licensescan"
	"github.com/ringmod/ringmod/internal/sys/reaper"
	"github.com/ringmod/ringmod/internal/version"
)

func main() {
	render.Main()
	licensescan.Main()
	escapeProxyVariables()
	os.Exit(reaper.Run(func() int {
		return winsvc.Run("ringmod", func(ctx context.Context, stdout, stderr io.Writer) int {
			return run(ctx, os.Args[1:], stdout, stderr)
		})
	}))
}

// run executes one command line and returns the exit status.
func run(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	root := rootCommand() //nolint:contextcheck // commands get their context from ExecuteContext
	root.SetArgs(args)
	root.SetOut(stdout)
	root.SetErr(stderr)
	if len(args) > 0 && args[0] == cobra.ShellCompRequestCmd {
		unquoteFlagUsage(root)
	}
	started := false
	for _, cmd := range root.Commands() {
		body := cmd.RunE
		cmd.RunE = func(cmd *cobra.Command, args []string) error {
			started = true
			return body(cmd, args)
		}
	}
	err := root.ExecuteContext(ctx)
	if err == nil {
		return 0
	}
	if errors.Is(err, admincmd.ErrFailing) {
		return 1
	}
	if errors.Is(err, catalogcmd.ErrFindings) || errors.Is(err, rules.ErrDenied) {
		return 3
	}
	// YAML errors and joined errors span several lines; print them as one.
	fmt.Fprintf(stderr, "ringmod: %s\n", strings.Join(strings.FieldsFunc(err.Error(), func(r rune) bool { return r == '\n' }), "; "))
	if _, usage := errors.AsType[*settings.UsageError](err); usage || !started {
		return 2
	}
	return 1
}

func rootCommand() *cobra.Command {
	root := &cobra.Command{
		Use:   "ringmod",
		Short: "A distributed cache for Go modules",
		Long: `Ringmod is a distributed cache for Go modules. It serves the GOPROXY protocol, fetches
each file from upstream once, verifies it against the checksum database, and replicates
it across nodes.`,
		Example:       "  ringmod serve\n  GOPROXY=http://127.0.0.1:8080 go mod download",
		SilenceErrors: true,
		SilenceUsage:  true,
		Args:          rejectUnknownCommand,
		Version:       versionLine(),
		RunE:          func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	root.SetVersionTemplate("{{.Version}}\n")
	root.InitDefaultVersionFlag()
	root.SetHelpCommand(helpCommand())
	root.CompletionOptions.HiddenDefaultCmd = true
	useGroupedFlags(root)
	root.SetFlagErrorFunc(flagError)
	addGroup(root, "server", "Server Commands:", serveCommand(), nodeCommand(), gatewayCommand(), devCommand(), checkCommand())
	addGroup(root, "cluster", "Cluster Commands:",
		initCommand(), statusCommand(), settingsCommand(), tokenCommand(), drainCommand(), forgetCommand(), replicasCommand(), scrubCommand(), backupCommand(), restoreCommand(),
		changesCommand(), rotateCommand(), certsCommand())
	addGroup(root, "module", "Module Commands:", explainCommand(), refreshCommand(), purgeCommand(), publishCommand(), auditCommand(), rulesCommand())
	addGroup(root, "inventory", "Inventory Commands:", listCommand(), vulnCommand(), usesCommand())
	addGroup(root, "transfer", "Prefetch and Transfer Commands:", downloadCommand(), warmCommand(), exportCommand(), importCommand())
	root.AddCommand(doctorCommand(), loginCommand(), logoutCommand(), authCommand(), versionCommand(), filesCommand())
	for _, cmd := range root.Commands() {
		settings.Lenient(cmd.Flags())
	}
	return root
}

func addGroup(root *cobra.Command, id, title string, commands ...*cobra.Command) {
	root.AddGroup(&cobra.Group{ID: id, Title: title})
	for _, cmd := range commands {
		cmd.GroupID = id
	}
	root.AddCommand(commands...)
}

func versionCommand() *cobra.Command {
	return &cobra.Command{
		Use:     "version",
		Short:   "Print version information",
		Long:    `Print the ringmod version, the Go version it was built with, and the platform.`,
		Example: "  ringmod version",
		Args:    noArguments,
		RunE: func(cmd *cobra.Command, _ []string) error {
			_, err := fmt.Fprintln(cmd.OutOrStdout(), versionLine())
			return err
		},
	}
}

func versionLine() string {
	return fmt.Sprintf("ringmod %s %s %s/%s", version.String(), runtime.Version(), runtime.GOOS, runtime.GOARCH)
}
