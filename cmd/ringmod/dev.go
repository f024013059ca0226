package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/cmd/ringmod/internal/admincmd"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
)

const (
	maxDevMembers = 32               // maximum value of --nodes, --regions and --gateways
	devTimeout    = 30 * time.Second // timeout for node discovery and for status requests
)

// dev implements the dev command, which runs a whole cluster in one process.
type dev struct {
	copyModes []string
	options   options // settings shared by all members
	nodes     int
	regions   int
	gateways  int
	fetch     fetchListFlag // one mode per region, or one for all regions
	dir       string        // temporary parent of the nodes' data directories
}

func devCommand() *cobra.Command {
	d := &dev{options: options{Options: config.Options{Roles: config.Roles{Node: true, Gateway: true}}}}
	cmd := &cobra.Command{
		Use:   "dev",
		Short: "Run a temporary cluster on this machine",
		Long: `Run several nodes and gateways in one process, for evaluation and testing, and print a
GOPROXY line for each gateway and the address of the web UI. All data is deleted on exit.

The first gateway and the first node listen on --http-addr, --grpc-addr and
--admin-addr, or on a free port if a default port is in use. All other members use free
ports.

While the cluster runs, you can enter these commands on standard input:

  kill n2    simulate a crash (kill -9)
  stop n2    shut down gracefully, as for an upgrade
  start n2   restart with the same data and addresses
  add        add a node
  status     show the cluster status`,
		Example: "  ringmod dev\n  ringmod dev --nodes 6 --regions 3 --gateways 3\n  ringmod dev --regions 2 --gateways 2 --fetch nearest,remote\n  ringmod status",
		Args:    noServerArguments,
		PreRunE: func(cmd *cobra.Command, _ []string) error {
			var err error
			if d.options.origins, err = completeFlags(cmd); err != nil {
				return err
			}
			if err := d.options.defaultSumdb(cmd); err != nil {
				return err
			}
			d.options.IsHostRateSet = cmd.Flags().Changed("host-rate")
			for name, addr := range map[string]*string{"http-addr": &d.options.HTTPAddr, "grpc-addr": &d.options.GRPCAddr, "admin-addr": &d.options.AdminAddr} {
				if !cmd.Flags().Changed(name) {
					*addr = addrOrFreePort(*addr)
				}
			}
			return d.options.origins.Explain(d.resolve())
		},
		RunE: func(cmd *cobra.Command, _ []string) error {
			return d.options.origins.Explain(d.run(cmd.Context(), cmd.InOrStdin(), cmd.OutOrStdout(), cmd.ErrOrStderr()))
		},
	}
	flags := cmd.Flags()
	flags.SortFlags = false
	flags.IntVar(&d.nodes, "nodes", 3, "number of nodes")
	flags.IntVar(&d.regions, "regions", 1, "number of regions to spread the members across")
	flags.IntVar(&d.gateways, "gateways", 1, "number of gateways")
	flags.Var(&d.fetch, "fetch", "comma-separated fetch `modes` of the regions, such as nearest,remote; see 'ringmod node --help' (default: nearest)")
	flags.Var(settings.Words(&d.copyModes), "copy", "comma-separated `versions` that the regions store, such as used,all (default: used)")
	d.bind(flags)
	return cmd
}

// bind adds the flags that all members share, and the address flags of the first node and gateway.
func (d *dev) bind(flags *pflag.FlagSet) {
	o := &d.options
	o.bindAddrs(flags)
	o.bindRing(flags)
	o.bindDurability(flags)
	o.bindArchive(flags)
	o.bindSources(flags)
	o.bindDiskCache(flags)
	o.bindRules(flags)
	o.bindHooks(flags)
	o.bindWebUI(flags)
	o.bindCommon(flags)
	o.logLevel = "warn"
	flags.Lookup("log-level").DefValue = "warn"
}

func addrOrFreePort(addr string) string {
	l, err := net.Listen("tcp", addr) //nolint:noctx // a local call that does not block
	if err != nil {
		host, _, _ := net.SplitHostPort(addr)
		return net.JoinHostPort(host, "0")
	}
	l.Close()
	return addr
}

func (d *dev) resolve() error {
	for _, count := range []struct {
		flag string
		n    int
	}{{"nodes", d.nodes}, {"regions", d.regions}, {"gateways", d.gateways}} {
		if count.n < 1 || count.n > maxDevMembers {
			return settings.Usagef("--%s must be between 1 and %d, got %d", count.flag, maxDevMembers, count.n)
		}
	}
	if d.regions > d.nodes {
		return settings.Usagef("--regions %d must not exceed --nodes %d", d.regions, d.nodes)
	}
	if n := len(d.fetch); n > 1 && n != d.regions {
		return settings.Usagef("--fetch has %d modes, but --regions is %d: give one mode for all regions, or one for each", n, d.regions)
	}
	d.options.GossipAddr, d.options.Region, d.options.Weight, d.options.Bootstrap = "127.0.0.1:0", "default", 1, true
	if n := len(d.copyModes); n > 1 && n != d.regions {
		return settings.Usagef("--copy has %d values, but --regions is %d: give one for all regions, or one for each", n, d.regions)
	}
	err := d.options.Resolve()
	for i := 0; i < d.regions && err == nil; i++ {
		err = d.gateway(i).Check()
	}
	return err
}

// run starts the cluster and executes commands from stdin until a signal arrives or a member fails.
func (d *dev) run(ctx context.Context, stdin io.Reader, stdout, stderr io.Writer) error {
	log, out, err := d.options.logger(stderr)
	if err != nil {
		return err
	}
	defer out.Flush()
	if d.dir, err = os.MkdirTemp("", "ringmod-dev-"); err != nil {
		return sysfile.TempDirError(err)
	}
	defer func() {
		if err := os.RemoveAll(d.dir); err != nil {
			log.WarnContext(ctx, "failed to remove temporary data", "dir", d.dir, "err", err)
		}
	}()
	d.options.AutomaticKeyDir = cmp.Or(os.Getenv("RINGMOD_DEFAULT_DATA_DIR"), d.dir) // in a container, commands find the former
	ctx, abortCtx, stop := signalContexts(ctx)
	defer stop()
	cluster := &devCluster{abortCtx: abortCtx, out: stdout, log: log}
	ctx, cluster.fail = context.WithCancelCause(ctx)
	err = d.start(ctx, cluster)
	out.Started(err)
	if err == nil {
		d.options.logSettingWarnings(ctx, log)
		err = d.announce(ctx, cluster, stdout)
	}
	if err != nil {
		cluster.fail(err)
		return cluster.close(ctx)
	}
	for lines := readLines(ctx, stdin); ; {
		select {
		case line := <-lines:
			d.runLine(ctx, cluster, line)
		case <-ctx.Done():
			return cluster.close(ctx)
		}
	}
}

func (d *dev) start(ctx context.Context, cluster *devCluster) error {
	for i := range d.nodes + d.gateways {
		m := d.node(i)
		if i >= d.nodes {
			m = d.gateway(i - d.nodes)
		}
		if err := cluster.start(ctx, m); err != nil {
			return err
		}
		cluster.members = append(cluster.members, m)
	}
	return nil
}

func (d *dev) node(i int) *devMember {
	m := d.member(i, fmt.Sprintf("n%d", i+1))
	m.Roles = config.Roles{Node: true}
	m.DataDir = filepath.Join(d.dir, m.NodeID)
	if i > 0 {
		m.GRPCAddr = "127.0.0.1:0"
	} else {
		m.AdminAddr = d.options.AdminAddr
	}
	return m
}

func (d *dev) gateway(i int) *devMember {
	m := d.member(i, fmt.Sprintf("g%d", i+1))
	m.Roles = config.Roles{Gateway: true}
	if m.DiskCache != "off" {
		m.CacheDir = filepath.Join(d.dir, m.NodeID)
	}
	if i > 0 {
		m.HTTPAddr = "127.0.0.1:0"
	}
	return m
}

func (d *dev) member(i int, id string) *devMember {
	m := &devMember{Options: d.options.Options}
	m.NodeID, m.AdminAddr = id, "127.0.0.1:0"
	if d.regions > 1 {
		m.Region = fmt.Sprintf("r%d", i%d.regions+1)
	}
	if len(d.copyModes) > 0 {
		m.Copy = d.copyModes[i%len(d.copyModes)]
	}
	if len(d.fetch) > 0 {
		m.Fetch = d.fetch[i%len(d.fetch)]
	}
	return m
}

func (d *dev) announce(ctx context.Context, cluster *devCluster, stdout io.Writer) error {
	ctx, cancel := context.WithTimeout(ctx, devTimeout)
	defer cancel()
	for _, m := range cluster.members {
		if err := m.process.AwaitNodes(ctx, d.nodes); err != nil {
			if errors.Is(err, context.Canceled) {
				return nil
			}
			return fmt.Errorf("member %s did not discover all %d nodes within %v", m.NodeID, d.nodes, devTimeout)
		}
	}
	for _, m := range cluster.members[d.nodes:] {
		fmt.Fprintf(stdout, "GOPROXY=http://%s  # %s in region %s\n", m.HTTPAddr, m.NodeID, m.Region)
	}
	if d.options.WebUI {
		fmt.Fprintf(stdout, "Web UI: %s/\n", cluster.members[d.nodes].process.URL())
	}
	first := *cluster.members[0].process.Listeners
	first.HTTP = cluster.members[d.nodes].process.Listeners.HTTP
	fmt.Fprintln(stdout, &first)
	if admincmd.IsTerminal(stdout) {
		fmt.Fprintln(stdout, consoleHelp)
	}
	return nil
}
