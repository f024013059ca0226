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

	"github.com/ringmod/ringmod/cmd/ringmod/internal/bundle"
	"github.com/ringmod/ringmod/cmd/ringmod/internal/operate"
	"github.com/ringmod/ringmod/internal/config/settings"
)

func warmCommand() *cobra.Command {
	w := &bundle.Warmer{Client: &operate.Client{}}
	cmd := &cobra.Command{
		Use:   "warm FILE|MODULE@VERSION...",
		Short: "Prefetch modules, so that builds do not wait for upstream",
		Long: "warm fetches modules and their checksum proofs into the cluster.\n\n" +
			"For a go.mod, a go.work or their directory, it fetches what 'go build', 'go vet', 'go mod tidy' and\n" +
			"'go list -m all' need, and the required Go toolchain for each --platform. For PROGRAM@VERSION, it fetches\n" +
			"what 'go install' needs. For any other MODULE@VERSION and for lists (go.sum, vendor/modules.txt, the output\n" +
			"of 'go list -m all' or 'go mod graph', or one 'module version' per line), it fetches the named versions\n" +
			"without their requirements. Files are recognized by content; '-' is standard input.\n\n" +
			"Requests are routed like those of a gateway in the region of the member at --addr. An interrupted warm\n" +
			"resumes when you run it again. The exit status is 1 if a required file could not be fetched.",
		Example: "  ringmod warm go.mod\n" +
			"  ringmod warm ~/src/*/go.sum --addr node1.example.com:8082\n" +
			"  go list -m all | ringmod warm -\n" +
			"  ringmod warm golang.org/x/mod@v0.30.0 golang.org/x/tools/cmd/stringer@latest",
		RunE: interruptible(w.Client, w.Warm),
	}
	bindWarm(cmd, w)
	return cmd
}

// interruptible has a command tidy up at the first signal; the next one ends it at once.
func interruptible(c *operate.Client, do func(ctx context.Context, args []string, stdin io.Reader) error) func(*cobra.Command, []string) error {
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
			return errors.New("interrupted; the same command goes on")
		}
		return err
	}
}

func bindWarm(cmd *cobra.Command, w *bundle.Warmer) {
	bindClient(cmd, w.Client)
	cmd.Args = arguments(1, math.MaxInt, settings.Usagef("name a go.mod, a go.sum, a list, or a module@version"))
	cmd.Flags().IntVar(&w.Parallel, "parallel", 16, "`files` that are fetched at the same time")
	cmd.Flags().StringVar(&w.Database, "sumdb", "", "checksum `database` whose proofs go with the modules, GOSUMDB syntax; off: none (default: the one of the cluster)")
	cmd.Flags().StringSliceVar(&w.Platforms, "platform", nil, "`GOOS/GOARCH` pairs whose Go toolchains are included, comma-separated; none: omit toolchains (default: this machine's)")
	cmd.Flags().Lookup("json").Usage = "print a line of JSON for each file"
	cmd.Flags().Lookup("timeout").Usage = "how `long` to wait for the cluster"
}

func exportCommand() *cobra.Command {
	x := &bundle.Exporter{Warmer: bundle.Warmer{Client: &operate.Client{}}}
	cmd := &cobra.Command{
		Use:   "export --output BUNDLE FILE|MODULE@VERSION...",
		Short: "Pack modules with their checksum proofs, for a network without internet",
		Long: "export writes the files that 'ringmod warm' would fetch into a bundle: a tar archive in the layout of the\n" +
			"GOPROXY protocol, with checksum proofs. See 'ringmod warm --help' for what each argument includes.\n" +
			"'ringmod import' stores a bundle in another cluster; unpacked, it can be read with GOPROXY=file://.\n\n" +
			"Anything that is left out is reported. If a required file cannot be fetched, no bundle is written and the\n" +
			"exit status is 1.",
		Example: "  ringmod export --output deps.tar go.mod\n" +
			"  ringmod export --output deps.tar --platform linux/amd64,darwin/arm64 go.work\n" +
			"  ringmod export --output tools.tar golang.org/x/tools/cmd/stringer@latest\n" +
			"  ringmod export --output more.tar --since deps.tar go.mod",
		RunE: interruptible(x.Client, x.Export),
	}
	bindWarm(cmd, &x.Warmer)
	cmd.Flags().StringVarP(&x.Output, "output", "o", "", "`file` of the bundle")
	cmd.Flags().StringArrayVar(&x.Since, "since", nil, "an earlier `bundle`, whose files are left out; repeatable")
	cmd.Flags().BoolVar(&x.WithPrivate, "with-private", false, "pack private modules, too, which whoever gets the bundle can read")
	return cmd
}

func importCommand() *cobra.Command {
	c := &operate.Client{}
	cmd := &cobra.Command{
		Use:   "import BUNDLE|FOLDER...",
		Short: "Store bundles, module caches and stores of other proxies in a cluster, checked as ever",
		Long: "import gives the modules of bundles and folders to the node at --addr, which checks them as if they came\n" +
			"from upstream. The other nodes then get what belongs to them. What the node holds is not sent again, so that\n" +
			"an import can be repeated at any time, and goes on after an interruption.\n\n" +
			"Bundles of 'ringmod export' bring the proofs of the checksum database: no way to the internet is needed.\n" +
			"Those that build on each other (--since) may come in any order in one command. '-' is standard input.\n\n" +
			"A folder is known by what is in it: a module cache ('go env GOMODCACHE'), a store of goproxy or Athens, or\n" +
			"any folder with the names of the GOPROXY protocol, or a part of one. It is only read. The checksum database\n" +
			"decides what is stored: nodes ask it, or take its records from the folder. For private modules the hashes\n" +
			"in the folder count, if it has any. Versions that upstream has lost are served and listed from then on.\n\n" +
			"What is not stored is named with the reason. The exit status is 1 then; the rest is stored.",
		Example: "  ringmod import deps.tar --addr node1.example.com:8082\n" +
			"  ringmod import *.tar\n" +
			"  ssh outside cat deps.tar | ringmod import -\n" +
			"  ringmod import ~/go/pkg/mod\n" +
			"  ringmod import /var/lib/athens",
		Args: arguments(1, math.MaxInt, settings.Usagef("name a bundle or a folder; see 'ringmod import --help'")),
		RunE: interruptible(c, func(ctx context.Context, args []string, stdin io.Reader) error {
			return bundle.ImportAll(ctx, c, args, stdin)
		}),
	}
	bindClient(cmd, c)
	cmd.Flags().Lookup("json").Usage = "print a line of JSON for each file"
	return cmd
}
