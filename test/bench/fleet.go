package main

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// fleetRow measures clients that all read the zips of restic from a warm server, without and with TLS.
func fleetRow(ctx context.Context, b *bench) ([]comparison, error) {
	return b.withFleet(ctx, func(ctx context.Context, pb *projectBench, l zipLoad) ([]comparison, error) {
		plain, err := pb.compareFleet(ctx, l, false)
		if err != nil {
			return plain, err
		}
		secure, err := pb.compareFleet(ctx, l, true)
		return append(plain, secure...), err
	})
}

// edgeRow applies the load of fleetRow to a gateway with --disk-cache and to 'ringmod serve'.
func edgeRow(ctx context.Context, b *bench) ([]comparison, error) {
	return b.withFleet(ctx, func(ctx context.Context, pb *projectBench, l zipLoad) (done []comparison, _ error) {
		for _, memory := range []string{"off", "1GiB"} {
			c, err := pb.compareEdge(ctx, l, memory)
			if done = append(done, c); err != nil {
				return done, err
			}
		}
		return done, nil
	})
}

func (pb *projectBench) compareEdge(ctx context.Context, l zipLoad, memory string) (c comparison, err error) {
	serve := side{name: ringmodSide.name, flags: []string{"--zip-memory", memory}}
	edge := side{name: clusterSide.name, mTLS: true, flags: append([]string{"--disk-cache", "2GiB", "--cache-dir", filepath.Join(pb.dir, "edge-"+memory)}, serve.flags...)}
	servers := map[string]serverSet{}
	for _, s := range []side{serve, edge} {
		if servers[s.name], err = pb.launch(ctx, s, defaultSumDB); err != nil {
			return c, err
		}
		defer servers[s.name].stop()
		if err := l.warmUp(ctx, servers[s.name][0]); err != nil {
			return c, err
		}
	}
	name := "edge, --zip-memory " + memory
	c.metrics = []metric{{name: name, unit: "GB/s", atLeast: 0.9}, {name: name + ", server CPU", unit: "s/GB"}}
	err = c.run(pb.policy(pb.runs), serve, edge, func(s side, _ int) ([]float64, error) {
		values, err := pb.runFleet(ctx, l, servers[s.name])
		return values[:len(c.metrics)], err
	})
	return c, err
}

func (b *bench) withFleet(ctx context.Context, compare func(context.Context, *projectBench, zipLoad) ([]comparison, error)) ([]comparison, error) {
	return b.withProject(ctx, restic, 0, func(ctx context.Context, pb *projectBench) ([]comparison, error) {
		zips := slices.DeleteFunc(slices.Clone(pb.files), func(path string) bool { return !strings.HasSuffix(path, ".zip") })
		l, err := newZipLoad(pb.upstream.mirror.file("/", http.StatusOK), zips)
		if err != nil {
			return nil, err
		}
		fmt.Fprintf(b.out, "\nfleet: %d clients each read the %d zips (%.0f MB) of %s %s in their own order, over HTTP/1.1.\n"+
			"They check each status and length. The kernel discards the bodies, except with TLS, where decryption narrows the ratios.\n"+
			"The cluster is a gateway with mTLS to three nodes, and its figures include all four processes.\n"+
			"Servers have default settings, and are under load until %s stops growing before they are measured.\n",
			fleetClients, len(zips), float64(l.bytes)/1e6, restic.title(), restic.version, zipMemoryMetric)
		return compare(ctx, pb, l)
	})
}

// compareFleet compares 'ringmod serve' and a cluster with nginx and goproxy.
func (pb *projectBench) compareFleet(ctx context.Context, l zipLoad, useTLS bool) (done []comparison, err error) {
	root := pb.upstream.mirror.file("/", http.StatusOK)
	name, static := "HTTP", staticSite(root)
	serve, cluster, goproxy := ringmodSide, side{name: clusterSide.name, mTLS: true}, goproxySide
	if useTLS {
		cert, key := filepath.Join(pb.dir, "cert.pem"), filepath.Join(pb.dir, "key.pem")
		if l.tls, err = writeCertificate(cert, key); err != nil {
			return nil, fmt.Errorf("creating a certificate: %w", err)
		}
		name, static = "HTTPS", staticTLSSite(root, cert, key)
		serve.flags = []string{"--tls-cert", cert, "--tls-key", key}
		cluster.flags = serve.flags
		goproxy.flags = []string{"--tls-cert-file", cert, "--tls-key-file", key}
	}
	nginx, err := pb.startNginx(ctx, filepath.Join(pb.dir, "fleet-"+name), static)
	if err != nil {
		return nil, err
	}
	defer nginx.stop()
	servers := map[string]serverSet{nginxSide.name: {nginx}}
	for _, s := range []side{goproxy, serve, cluster} {
		if servers[s.name], err = pb.launch(ctx, s, defaultSumDB); err != nil {
			return nil, err
		}
		defer servers[s.name].stop()
	}
	for server, set := range servers {
		if err := l.warmUp(ctx, set[0]); err != nil {
			return nil, fmt.Errorf("%s: %w", server, err)
		}
	}
	for _, base := range []side{nginxSide, goproxy} {
		for _, ours := range []side{serve, cluster} {
			c := comparison{metrics: []metric{
				{name: name, unit: "GB/s"},
				{name: name + ", server CPU", unit: "s/GB"},
				{name: name + ", client CPU", unit: "s/GB"},
				{name: name + ", peak RSS + zip memory", unit: "MB"},
				{name: name + ", zip memory", unit: "MB"},
			}}
			if base.name == nginxSide.name {
				c.metrics[0].atLeast = 0.90
			}
			err := c.run(pb.policy(pb.runs), base, ours, func(s side, _ int) ([]float64, error) {
				return pb.runFleet(ctx, l, servers[s.name])
			})
			if done = append(done, c); err != nil {
				return done, err
			}
		}
	}
	return done, nil
}

// runFleet applies the load once and returns the values of compareFleet's metrics.
func (b *bench) runFleet(ctx context.Context, l zipLoad, servers serverSet) ([]float64, error) {
	var t transfer
	run := func() (err error) {
		t, err = l.run(ctx, servers[0].addr, b.time)
		return err
	}
	if servers[0].ready["admin"] != "" {
		run = b.withProfiles(ctx, run, servers[0])
	}
	before := tree(os.Getpid())[os.Getpid()].cpu
	u, err := servers.metered(run)
	clientCPU := tree(os.Getpid())[os.Getpid()].cpu - before
	return []float64{t.gigabytes / t.seconds, u.cpu / t.gigabytes, clientCPU / t.gigabytes, u.rss + u.zipMemory, u.zipMemory}, err
}

// writeCertificate writes a self-signed certificate for 127.0.0.1 and its key, and returns a client
// configuration that trusts it.
func writeCertificate(certFile, keyFile string) (*tls.Config, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{NotAfter: time.Now().AddDate(1, 0, 0), IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}}
	certDER, certErr := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	keyDER, keyErr := x509.MarshalPKCS8PrivateKey(key)
	cert := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certDER})
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(cert)
	return &tls.Config{RootCAs: roots, ServerName: "127.0.0.1", MinVersion: tls.VersionTLS13}, errors.Join(certErr, keyErr,
		os.WriteFile(certFile, cert, 0o600),
		os.WriteFile(keyFile, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER}), 0o600))
}
