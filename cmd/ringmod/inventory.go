package main

import (
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/admincmd"
	"github.com/ringmod/ringmod/cmd/ringmod/internal/catalogcmd"
	"github.com/ringmod/ringmod/cmd/ringmod/internal/rules"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/modules/modname"
)

const inventoryConnection = `The command queries --gateway or --addr if one is set, also in your profile, otherwise the
first ringmod gateway in GOPROXY, otherwise the node on this machine. For a gateway, it
takes the token from --token-file, RINGMOD_TOKEN, GOAUTH or your netrc file.`

func bindInventory(cmd *cobra.Command, c *catalogcmd.Client) *cobra.Command {
	bindClient(cmd, &c.Client)
	bindGateway(cmd, &c.Flags, "`URL` of a gateway to query, instead of --addr or the gateway in GOPROXY")
	flags := cmd.Flags()
	flags.BoolVar(&c.CSV, "csv", false, "print output as CSV")
	c.Timeout = time.Minute // the first query may wait for the vulnerability database
	flags.Lookup("timeout").DefValue = c.Timeout.String()

	readEnvironment := cmd.PreRunE
	cmd.PreRunE = func(cmd *cobra.Command, args []string) error {
		json, csv := c.JSON, c.CSV
		if err := readEnvironment(cmd, args); err != nil {
			return err
		}
		if json != csv { // the command line overrides RINGMOD_JSON and RINGMOD_CSV
			c.JSON, c.CSV = json, csv
		}
		if c.JSON && c.CSV {
			return settings.Usagef("use either --json or --csv")
		}
		c.UseNode = c.Gateway == "" && (flags.Changed("addr") || flags.Changed("cluster-key-file") || c.PeerCert != "")
		return nil
	}
	return cmd
}

func listCommand() *cobra.Command {
	c := &catalogcmd.Client{}
	var o catalogcmd.ListOptions
	cmd := &cobra.Command{
		Use:   "list [PATTERN]",
		Short: "List cached, archived and published module versions",
		Long: `List the module versions in the cluster, with their size, when they were first stored
and last used, and their number of replicas. PATTERN is a comma-separated list of
GOPRIVATE patterns, or MODULE@VERSION.

` + inventoryConnection + `

Exit status: 1 if the query fails or the result is partial, 0 otherwise.`,
		Example: "  ringmod list\n" +
			"  ringmod list 'golang.org/x/*' --in-use\n" +
			"  ringmod list --search yaml --csv",
		Args: argCount(0, 1, settings.Usagef("specify at most one argument, with commas between patterns: ringmod list [PATTERN]")),
		RunE: func(cmd *cobra.Command, args []string) error { return c.List(cmd.Context(), args, o) },
	}
	cmd.Flags().Var(settings.Text(&o.Search), "search", "list only modules whose path contains this `text`, ignoring case")
	cmd.Flags().BoolVar(&o.InUse, "in-use", false, "list only versions whose zip a client downloaded in the last 90 days")
	return bindInventory(cmd, c)
}

func vulnCommand() *cobra.Command {
	c := &catalogcmd.Client{}
	var o catalogcmd.VulnOptions
	var rulesFile string
	cmd := &cobra.Command{
		Use:   "vuln [FILE|PATTERN|ID]",
		Short: "List module versions with known vulnerabilities",
		Long: `List the versions in use that have a known vulnerability, with the fixed version and their
users. A version is in use if a client downloaded its zip in the last 90 days.

  FILE      check a project directory, go.mod, go.work, go.sum, list or the output of
            'go list -m all' or 'go version -m' instead; - is stdin
  PATTERN   check only modules that match these GOPRIVATE patterns, or one MODULE@VERSION
  ID        check only one GO, CVE or GHSA identifier

A finding means that a build requires an affected version. To check whether it calls the
vulnerable code, run govulncheck.

With --rules, a finding that an exception in that rules file covers is listed as accepted,
and does not count for the exit status.

` + inventoryConnection + `

Exit status: 3 if there are findings and 0 if there are none. It is 1 if the query fails,
a partial result has no findings, a pattern matches no module in use, or the database is
older than --max-db-age.`,
		Example: "  ringmod vuln\n" +
			"  ringmod vuln CVE-2023-45288\n" +
			"  ringmod vuln go.mod --max-db-age 336h\n" +
			"  ringmod vuln go.mod --rules rules.yaml\n" +
			"  go version -m ./app | ringmod vuln -",
		Args: argCount(0, 1, settings.Usagef("specify at most one argument: ringmod vuln [FILE|PATTERN|ID]")),
		RunE: func(cmd *cobra.Command, args []string) error {
			if o.MaxAge < 0 {
				return settings.Usagef("--max-db-age must not be negative, got %v", o.MaxAge)
			}
			return c.Vuln(cmd.Context(), args, cmd.InOrStdin(), o)
		},
	}
	cmd.Flags().DurationVar(&o.MaxAge, "max-db-age", 0, "fail if the vulnerability database last changed longer ago than this; 0 disables the check")
	cmd.Flags().Var(settings.Path(&rulesFile), "rules", "rules `file` whose exceptions accept findings; RINGMOD_RULES is ignored")
	readEnvironment := bindInventory(cmd, c).PreRunE
	cmd.PreRunE = func(cmd *cobra.Command, args []string) (err error) {
		// This precedes the environment, so that a RINGMOD_RULES for a gateway cannot accept findings.
		if o.Rules, _, err = rules.ReadFile(rulesFile); err != nil {
			return err
		}
		return readEnvironment(cmd, args)
	}
	return cmd
}

func usesCommand() *cobra.Command {
	c := &catalogcmd.Client{}
	var allVersions bool
	var reader string
	cmd := &cobra.Command{
		Use:   "uses MODULE[@VERSION]",
		Short: "Show who uses a module, or what a reader downloaded",
		Long: `List the private modules whose newest version requires a module, and the readers (token
names) that downloaded it, with the day of their last download. Through a gateway, readers
are shown only if your token has the admin grant in --auth-file.

With --reader, list what one token, person or job downloaded instead. The argument is then
optional, and may be a pattern.

The result omits builds that use a warm module cache, a vendor directory or another
proxy, and the requirements of modules that no node has cached.

` + inventoryConnection + `

Exit status: 1 if the query fails or the result is partial, 0 otherwise.`,
		Example: "  ringmod uses golang.org/x/net\n" +
			"  ringmod uses golang.org/x/net@v0.22.0 --all-versions\n" +
			"  ringmod uses --reader ci",
		Args: func(cmd *cobra.Command, args []string) error {
			switch {
			case !cmd.Flags().Changed("reader"):
				return requireModule(cmd, args)
			case reader == "" || allVersions || len(args) > 1:
				return settings.Usagef("--reader takes a name, at most one module pattern, and no --all-versions: ringmod uses --reader ci")
			default:
				return nil
			}
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if reader != "" {
				return c.Downloads(cmd.Context(), reader, args)
			}
			n, err := admincmd.OneModule(cmd.Use, args)
			if e, ok := errors.AsType[*modname.Error](err); ok {
				e.Suggestions = slices.DeleteFunc(e.Suggestions, func(s string) bool { return strings.HasSuffix(s, "/...") })
				if len(e.Suggestions) == 0 {
					return settings.Usagef("%w; specify one module; to find its path, use 'ringmod list'", e)
				}
			}
			if err != nil {
				return settings.Usagef("%w", err)
			}
			return c.Uses(cmd.Context(), n, allVersions)
		},
	}
	cmd.Flags().BoolVar(&allVersions, "all-versions", false, "include the requirements of all versions of private modules, not only the newest")
	cmd.Flags().StringVar(&reader, "reader", "", "list the downloads of the token, person or job with this `name`")
	return bindInventory(cmd, c)
}
