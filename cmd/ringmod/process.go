package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"runtime/debug"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon"
	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/cmd/ringmod/internal/admincmd"
	"github.com/ringmod/ringmod/cmd/ringmod/internal/shell"
	"github.com/ringmod/ringmod/internal/config/goenv"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/sys/syscpu"
	"github.com/ringmod/ringmod/internal/sys/sysmem"
	"github.com/ringmod/ringmod/internal/sys/systemd"
)

const serverHelp = `

When the server is ready, it prints one line with "ready" and its listen addresses.

Every flag can also be set by an environment variable (RINGMOD_ADMIN_ADDR for
--admin-addr) or a key in the --config file (admin-addr). Flags override the
environment, which overrides the file. To export OpenTelemetry traces, set
OTEL_EXPORTER_OTLP_ENDPOINT to the URL of a collector.`

func processCommand(cmd *cobra.Command, roles config.Roles) *cobra.Command {
	o := &options{Options: config.Options{Roles: roles}}
	cmd.Long += serverHelp
	cmd.Args = noServerArguments
	cmd.PreRunE = func(cmd *cobra.Command, _ []string) error {
		o.service = systemd.Connect() // first, so that every failure closes the port
		return o.read(cmd)
	}
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return o.origins.Explain(o.run(cmd.Context(), cmd.OutOrStdout(), cmd.ErrOrStderr()))
	}
	o.bind(cmd.Flags())
	return cmd
}

// read sets unset flags from the environment and config file, and validates the result.
func (o *options) read(cmd *cobra.Command) (err error) {
	if o.origins, err = completeFlags(cmd); err != nil {
		return err
	}
	if err := o.defaultSumdb(cmd); err != nil {
		return err
	}
	flags := cmd.Flags()
	dropUnusedDefaults(flags, o.origins)
	o.IsHostRateSet = flags.Changed("host-rate")
	if o.ClusterKeyFile != "" {
		o.useKeyDefaults(flags)
	} else {
		o.GossipPortFallback = o.Node && o.Gateway && !flags.Changed("gossip-addr")
	}
	return o.origins.Explain(o.Resolve())
}

// useKeyDefaults replaces the defaults that differ with a cluster key. The name of the cluster comes
// from the key. The listeners for cluster traffic use all addresses, or the host of the one that is set.
func (o *options) useKeyDefaults(flags *pflag.FlagSet) {
	if !flags.Changed("cluster") {
		o.Cluster = ""
	}
	switch grpc, gossip := flags.Changed("grpc-addr"), flags.Changed("gossip-addr"); {
	case !grpc && !gossip:
		o.GRPCAddr, o.GossipAddr = ":"+settings.GRPCPort, ":"+settings.GossipPort
	case !grpc:
		o.GRPCAddr = net.JoinHostPort(settings.Host(o.GossipAddr), settings.GRPCPort)
	case !gossip:
		o.GossipAddr = net.JoinHostPort(settings.Host(o.GRPCAddr), settings.GossipPort)
	}
}

func (o *options) defaultSumdb(cmd *cobra.Command) error {
	if cmd.Flags().Changed("sumdb") {
		return nil
	}
	return o.UseGoSumdb()
}

func (o *options) run(ctx context.Context, stdout, stderr io.Writer) error {
	log, out, err := o.logger(stderr)
	if err != nil {
		return err
	}
	defer out.Flush()
	o.ApplyFileLimit()
	tuneGC(o.Node)
	if o.Node && o.Gateway {
		syscpu.RaiseProcessors(minServeProcessors)
	}
	ctx, abortCtx, stop := signalContexts(ctx)
	defer stop()
	ready := func(p *daemon.Process) {
		o.logSettingWarnings(ctx, log)
		out.Flush()
		fmt.Fprintln(stdout, p.Listeners)
		if p.Gateway && admincmd.IsTerminal(stdout) {
			current, _ := goenv.Current(ctx) // without a go command, it still has the private patterns
			fmt.Fprintln(stdout, goEnvCommand(shell.Default(), p.GoEnv(), current, p.Host(), os.Getenv("GOPROXY") != ""))
			if p.WebUI {
				fmt.Fprintf(stdout, "Web UI: %s/\n", p.URL())
			}
		}
	}
	for first := true; ; first = false {
		p, err := daemon.New(ctx, new(o.Options), daemon.Machine{Service: o.service}, log) // the process completes its copy
		if first {
			out.Started(err)
		}
		if err != nil {
			return err
		}
		err = p.Run(ctx, abortCtx, func() { ready(p) })
		p.Close()
		if !errors.Is(err, daemon.ErrAddressChanged) {
			return err
		}
	}
}

// minServeProcessors keeps hits from waiting behind the hashing of zips in the same process.
const minServeProcessors = 8

// tuneGC makes garbage collection less frequent, because a gateway's many small objects make each
// cycle costly. On a node, it also keeps the garbage of large queries from taking the memory that
// the index, the workers and popular zips need. GOGC and GOMEMLIMIT override these settings.
func tuneGC(node bool) {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(150)
	}
	const recommended = 512 << 20 // with less, full caches could make the collector run constantly
	if total := sysmem.Total(os.DirFS("/")); node && total > 0 && os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(max(total, recommended) / 8 * 5)
	}
}

// goEnvCommand returns a shell command that applies env with 'go env -w'. If inEnviron is true,
// GOPROXY is set in the environment, so the command exports the variables instead. host, if not
// empty, is the name by which other machines reach the gateway. Neither the command nor its undo
// step exposes a name that env or current treats as private.
func goEnvCommand(sh shell.Shell, env []string, current goenv.Settings, host string, inEnviron bool) string {
	env, before := slices.Clone(env), ""
	for i, setting := range env {
		if private, ok := strings.CutPrefix(setting, "GONOSUMDB="); ok {
			if own := privacy.Patterns(current["GONOSUMDB"]).Without(privacy.Patterns(private)); own != "" {
				env[i] += "," + string(own)
			}
			before = "add " + private + " to GOPRIVATE, then "
		}
	}
	text, undo := sh.GoEnv(env...), "go env -u GOPROXY"
	if inEnviron {
		text, undo = sh.Export(env...), sh.Unset("GOPROXY")
	}
	text += "    # to undo: " + before + undo
	if host != "" {
		text += "; on other machines, use the host name " + host
	}
	return text
}

func (o *options) logSettingWarnings(ctx context.Context, log *slog.Logger) {
	for _, name := range o.origins.Unknown {
		log.WarnContext(ctx, "ignoring unknown environment variable", "variable", name)
	}
	if keys := o.origins.Ignored; len(keys) > 0 {
		level := slog.LevelInfo // nodes and gateways often share a file
		if o.Node && o.Gateway {
			level = slog.LevelWarn
		}
		log.Log(ctx, level, "ignoring configuration keys that belong to other commands", "keys", strings.Join(keys, ","))
	}
	o.LogNotices(ctx, log)
}

// signalContexts returns two contexts. The first SIGINT, SIGTERM or SIGHUP cancels the graceful
// context, and a signal during shutdown cancels the immediate context. SIGHUP is ignored under
// nohup, and without a controlling terminal, where its sender expects a reload and not a stop.
func signalContexts(ctx context.Context) (graceful, immediate context.Context, stop func()) {
	signals := []os.Signal{syscall.SIGTERM, os.Interrupt}
	if hasControllingTerminal() && !signal.Ignored(syscall.SIGHUP) {
		signals = append(signals, syscall.SIGHUP)
	} else {
		signal.Ignore(syscall.SIGHUP)
	}
	received := make(chan os.Signal, 1)
	signal.Notify(received, signals...)
	immediate, cancelImmediate := context.WithCancel(context.WithoutCancel(ctx))
	graceful, cancelGraceful := context.WithCancel(ctx)
	go func() {
		for range received {
			if graceful.Err() != nil {
				cancelImmediate()
			}
			cancelGraceful()
		}
	}()
	return graceful, immediate, func() {
		signal.Stop(received)
		close(received)
		cancelGraceful()
		cancelImmediate()
	}
}

// hasControllingTerminal does not depend on where the standard streams are redirected.
func hasControllingTerminal() bool {
	terminal, err := os.Open("/dev/tty")
	if err != nil {
		return false
	}
	_ = terminal.Close()
	return true
}

// completeFlags sets unset flags from the environment and the configuration file.
func completeFlags(cmd *cobra.Command) (*settings.Origins, error) {
	var others []string
	for _, other := range cmd.Root().Commands() {
		other.Flags().VisitAll(func(f *pflag.Flag) { others = append(others, f.Name) })
	}
	origins, err := settings.Complete(cmd.Flags(), others, os.Environ())
	if err != nil {
		return origins, settings.Usagef("%w", err)
	}
	return origins, nil
}

func serveCommand() *cobra.Command {
	return processCommand(&cobra.Command{
		Use:   "serve",
		Short: "Run a node and a gateway in one process",
		Long: `Run a complete module proxy in one process. It serves the go command, fetches missing
modules from upstream, verifies them, and caches them in --data-dir. The process is a
single-node cluster that other nodes and gateways can join.`,
		Example: "  ringmod serve\n" +
			"  ringmod serve --http-addr :8080 --data-dir /var/cache/ringmod --upstream https://mirror.example.com,direct",
	}, config.Roles{Node: true, Gateway: true})
}

func nodeCommand() *cobra.Command {
	return processCommand(&cobra.Command{
		Use:   "node",
		Short: "Run a cache node",
		Long: `Run a cache node, which stores its share of the cluster's modules in --data-dir and
fetches missing modules from upstream.

For a cluster on several machines, give every node the node.key from 'ringmod init' and
the same --join, with the host names of a few nodes. The first node needs no --join.

Stopping a node with SIGTERM does not rebalance data, because the cluster expects the
node to return. To remove a node, use 'ringmod drain'.`,
		Example: "  ringmod node --cluster-key-file node.key --join n1.example.com,n2.example.com --region eu\n" +
			"  ringmod node --node-id n1\n" +
			"  ringmod node --node-id n2 --join 127.0.0.1:8083 --grpc-addr 127.0.0.1:8182 --gossip-addr 127.0.0.1:8183 \\\n" +
			"      --admin-addr 127.0.0.1:8181 --data-dir /var/cache/ringmod-n2",
	}, config.Roles{Node: true})
}

func gatewayCommand() *cobra.Command {
	return processCommand(&cobra.Command{
		Use:   "gateway",
		Short: "Run an HTTP gateway",
		Long: `Run a gateway, which serves the GOPROXY protocol from the cluster's nodes and prefers
those in its own --region. Gateways own no modules, so you can run any number of them.
Each saves state in --cache-dir, so that it can restart while no node is reachable.

With the gateway.key from 'ringmod init', a gateway gets the membership from the nodes in
--join. Without that key, use either --join, to take part in the nodes' gossip protocol,
or --view-from, to get the membership from a node.`,
		Example: "  ringmod gateway --cluster-key-file gateway.key --join n1.example.com,n2.example.com --region eu --http-addr :8080\n" +
			"  ringmod gateway --join 127.0.0.1:8083 --gossip-addr 127.0.0.1:0 --admin-addr 127.0.0.1:0",
	}, config.Roles{Gateway: true})
}
