package main

import (
	"context"
	"errors"
	"io"
	"math"
	"os"
	"os/signal"
	"runtime"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/admincmd"
	"github.com/ringmod/ringmod/cmd/ringmod/internal/bundle"
	"github.com/ringmod/ringmod/internal/config/settings"
)

func warmCommand() *cobra.Command {
	w := &bundle.Warmer{Client: &admincmd.Client{}}
	cmd := &cobra.Command{
		Use:   "warm FILE|MODULE@VERSION...",
		Short: "Prefetch modules into the cache",
		Long: `Fetch modules and their checksum proofs into the cluster, so that builds do not wait for
upstream. The argument determines what is fetched:

  go.mod, go.work or   everything that 'go build', 'go vet', 'go mod tidy' and
  their directory      'go list -m all' need, and the required Go toolchain for
                       each --platform
  PROGRAM@VERSION      everything that 'go install' needs
  MODULE@VERSION       a version with no main package, without its requirements
  a list               the listed versions, without their requirements

A list is a go.sum, a vendor/modules.txt, the output of 'go list -m all' or 'go mod
graph', or a file with one 'module version' per line. The format is detected from the
content. Use '-' for standard input.

By default, the command requests the files from the nodes in the region of the node at
--addr. With --gateway, requests go through that gateway and its rules, and need no
cluster key. To resume after an interruption, run the command again.

Each file is compared with its hash in go.sum, and a difference is printed with its
likely cause, such as Git LFS.

Exit status: 1 if a required file could not be fetched or any file differs, 0 otherwise.`,
		Example: "  ringmod warm go.mod\n" +
			"  ringmod warm ~/src/*/go.sum --addr node1.example.com:8082\n" +
			"  go list -m all | ringmod warm -\n" +
			"  ringmod warm golang.org/x/mod@v0.30.0 golang.org/x/tools/cmd/stringer@latest",
		RunE: interruptible(w.Client, w.Warm),
	}
	bindWarm(cmd, w)
	bindGateway(cmd, &w.Through, "`URL` of a gateway to download through, which also fills its --disk-cache; only the flag selects this, not its variable")
	complete := cmd.PreRunE
	cmd.PreRunE = func(cmd *cobra.Command, args []string) error {
		typed := w.Through.Gateway // RINGMOD_GATEWAY may be set for other commands
		defer func() { w.Through.Gateway = typed }()
		return complete(cmd, args)
	}
	return cmd
}

// interruptible adapts a function to cobra's RunE. The first SIGINT or SIGTERM cancels its context,
// and a second kills the process. On Windows, ~ and wildcards in arguments are expanded.
func interruptible(c *admincmd.Client, do func(ctx context.Context, args []string, stdin io.Reader) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
		defer stop()
		defer context.AfterFunc(ctx, stop)()
		if runtime.GOOS == "windows" {
			args = settings.Files(args)
		}
		err := do(ctx, args, cmd.InOrStdin())
		if err != nil && ctx.Err() != nil {
			progress := c.Progress()
			progress.Clear()
			return errors.New("interrupted; run the command again to resume")
		}
		return err
	}
}

func bindWarm(cmd *cobra.Command, w *bundle.Warmer) {
	bindClient(cmd, w.Client)
	cmd.Args = argCount(1, math.MaxInt, settings.Usagef("specify a go.mod, a go.sum, a list or MODULE@VERSION"))
	cmd.Flags().IntVar(&w.Parallel, "parallel", 16, "number of files to fetch concurrently")
	cmd.Flags().StringVar(&w.Database, "sumdb", "", "checksum `database` to include proofs from, in GOSUMDB syntax, or 'off' (default: the cluster's)")
	cmd.Flags().StringSliceVar(&w.Platforms, "platform", nil, "comma-separated `GOOS/GOARCH` pairs to include Go toolchains for, or 'none' (default: this machine's)")
	cmd.Flags().Lookup("json").Usage = "print one JSON object per file"
	cmd.Flags().Lookup("timeout").Usage = "maximum time to wait for the cluster to respond"
}

func exportCommand() *cobra.Command {
	x := &bundle.Exporter{Warmer: bundle.Warmer{Client: &admincmd.Client{}}}
	cmd := &cobra.Command{
		Use:   "export --output BUNDLE FILE|MODULE@VERSION...",
		Short: "Write modules to a bundle for an air-gapped network",
		Long: `Write the files that 'ringmod warm' would fetch to a bundle: a tar archive in the
GOPROXY layout that includes checksum proofs and version ages. See 'ringmod warm --help'
for the arguments. Load the bundle into another cluster with 'ringmod import', or unpack
it and use it with GOPROXY=file://.

Omitted files are reported. If a required file cannot be fetched, no bundle is written
and the exit status is 1.`,
		Example: "  ringmod export --output deps.tar go.mod\n" +
			"  ringmod export --output deps.tar --platform linux/amd64,darwin/arm64 go.work\n" +
			"  ringmod export --output tools.tar golang.org/x/tools/cmd/stringer@latest\n" +
			"  ringmod export --output more.tar --since deps.tar go.mod\n" +
			"  ringmod export --output vulndb.tar --with-vulndb",
		RunE: interruptible(x.Client, x.Export),
	}
	bindWarm(cmd, &x.Warmer)
	cmd.Flags().StringVarP(&x.Output, "output", "o", "", "bundle `file` to write")
	cmd.Flags().StringArrayVar(&x.Since, "since", nil, "omit files that are in this earlier `bundle` (repeatable)")
	cmd.Flags().Int64SliceVar(&x.Link, "link", nil, "include the proofs for these checksum tree `sizes`, as printed by a failed import; modules are then optional")
	cmd.Flags().Lookup("link").DefValue = ""
	cmd.Flags().BoolVar(&x.WithPrivate, "with-private", false, "include private modules; anyone who has the bundle can read them")
	cmd.Flags().BoolVar(&x.WithVulnDB, "with-vulndb", false, "include the cluster's vulnerability database; modules are then optional")
	checkArgs := cmd.Args
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if (x.WithVulnDB || len(x.Link) > 0) && len(args) == 0 {
			return nil
		}
		return checkArgs(cmd, args)
	}
	return cmd
}

func importCommand() *cobra.Command {
	c := &admincmd.Client{}
	cmd := &cobra.Command{
		Use:   "import BUNDLE|DIR|URL...",
		Short: "Import bundles, module caches or another proxy's storage",
		Long: `Upload modules to the node at --addr, which verifies them like upstream downloads and
replicates them to the other nodes. Files that the node already has are skipped, so you
can repeat an import or resume it after an interruption.

Bundles from 'ringmod export' include checksum proofs and need no internet access. Those
from one cluster can be imported in any order. Use '-' for standard input. A bundle's
vulnerability database is imported if it is newer than the cluster's. The version ages
that a bundle records are trusted for min-age rules; the modification times of files are
ignored.

A directory can be a module cache ('go env GOMODCACHE'), goproxy or Athens storage, any
other tree in the GOPROXY layout, or part of one. The format is detected automatically,
and the directory is not modified. Public modules are verified against the checksum
database or its records in the directory. Private modules are verified against the
hashes in the directory, if any. Imported versions are served and listed even if
upstream no longer has them.

A URL names a bucket in one of those directory layouts: s3://BUCKET/PREFIX,
azblob://CONTAINER/PREFIX or gs://BUCKET/PREFIX. This command reads it with the
credentials of its own environment, as a node does for --archive, and streams the files to
the node. It never writes to the bucket.

Exit status: 1 if any file was rejected, 0 otherwise. Each rejected file is reported
with the reason, and the other files are stored. Purged versions are reported as skipped,
not rejected.`,
		Example: "  ringmod import deps.tar --addr node1.example.com:8082\n" +
			"  ringmod import *.tar\n" +
			"  ssh outside cat deps.tar | ringmod import -\n" +
			"  ringmod import ~/go/pkg/mod\n" +
			"  ringmod import /var/lib/athens\n" +
			"  ringmod import s3://athens-modules",
		Args: argCount(1, math.MaxInt, settings.Usagef("specify a bundle, a directory or a bucket URL; see 'ringmod import --help'")),
		RunE: interruptible(c, func(ctx context.Context, args []string, stdin io.Reader) error {
			return bundle.ImportAll(ctx, c, args, stdin)
		}),
	}
	bindChange(cmd, c)
	cmd.Flags().Lookup("json").Usage = "print one JSON object per file"
	return cmd
}
