package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// findTools returns the paths of nginx and wrk, installing them first if necessary and possible.
// wrk is optional, so its path may be empty.
func findTools(ctx context.Context, stderr io.Writer) (nginx, wrk string, err error) {
	if nginx, wrk = toolPaths(); nginx != "" && wrk != "" {
		return nginx, wrk, nil
	}
	if _, err := exec.LookPath("apt-get"); err == nil && os.Geteuid() == 0 {
		fmt.Fprintln(stderr, "bench: installing nginx and wrk with apt-get")
		install(ctx, stderr)
		nginx, wrk = toolPaths()
	}
	if nginx == "" {
		return "", "", fmt.Errorf("nginx is not installed: run apt-get install nginx-light wrk")
	}
	if wrk == "" {
		fmt.Fprintln(stderr, "bench: no wrk here, the load comes from our own client: it takes more CPU")
	}
	return nginx, wrk, nil
}

// toolPaths returns the paths of nginx and wrk, or "" for a missing one. It also tries /usr/sbin,
// where Debian installs nginx and which may not be in PATH.
func toolPaths() (nginx, wrk string) {
	nginx, err := exec.LookPath("nginx")
	if err != nil {
		nginx, _ = exec.LookPath("/usr/sbin/nginx")
	}
	wrk, _ = exec.LookPath("wrk")
	return nginx, wrk
}

// install tries to install nginx and wrk with apt-get. It only logs errors, because findTools
// checks the result.
func install(ctx context.Context, stderr io.Writer) {
	for _, args := range [][]string{{"update"}, {"install", "-y", "--no-install-recommends", "nginx-light", "wrk"}} {
		cmd := exec.CommandContext(ctx, "apt-get", args...)
		cmd.Env = append(os.Environ(), "DEBIAN_FRONTEND=noninteractive")
		if text, err := cmd.CombinedOutput(); err != nil {
			fmt.Fprintf(stderr, "bench: apt-get %s: %s: %s\n", args[0], err, lastLine(text))
		}
	}
}

func lastLine(text []byte) string {
	lines := strings.Split(strings.TrimSpace(string(text)), "\n")
	return lines[len(lines)-1]
}

// site returns the part of an nginx configuration that defines a server on addr.
type site func(addr string) string

// staticSite returns a site that serves the files below root.
func staticSite(root string) site {
	return func(addr string) string {
		return fmt.Sprintf("server { listen %s backlog=4096; root %q; }", addr, root)
	}
}

// staticTLSSite is like staticSite, but serves TLS 1.3, which Go servers negotiate too.
func staticTLSSite(root, cert, key string) site {
	return func(addr string) string {
		return fmt.Sprintf("server { listen %s ssl backlog=4096; root %q; ssl_protocols TLSv1.3; ssl_certificate %q; ssl_certificate_key %q; }",
			addr, root, cert, key)
	}
}

// cachingSite returns a site that caches the responses of upstream (host:port). nginx sends one
// upstream request per object, and other requests wait until that response is complete.
func cachingSite(upstream string) site {
	return func(addr string) string {
		return fmt.Sprintf(`proxy_cache_path cache levels=1:2 keys_zone=objects:1m inactive=1h use_temp_path=off;
	server {
		listen %s backlog=4096;
		location / {
			proxy_pass http://%s;
			proxy_http_version 1.1;
			proxy_set_header Connection "";
			proxy_cache objects;
			proxy_cache_key $uri;
			proxy_cache_valid 200 1h;
			proxy_cache_lock on;
			proxy_cache_lock_timeout 60s;
			proxy_cache_lock_age 60s;
		}
	}`, addr, upstream)
	}
}

// balancingSite returns a site that sends each client to one of two gateways, as in docs/deploy/networking.md#nginx.
func balancingSite(first, second string) site {
	return func(addr string) string {
		return fmt.Sprintf(`upstream gateways { hash $remote_addr consistent; server %s max_fails=0; server %s max_fails=0; }
	server {
		listen %s backlog=4096;
		location / {
			proxy_pass http://gateways;
			proxy_http_version 1.1;
			proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
			proxy_read_timeout 1h;
		}
	}`, first, second, addr)
	}
}

// startNginx creates dir and runs nginx in it, on a free loopback port.
func (b *bench) startNginx(ctx context.Context, dir string, s site) (*process, error) {
	if err := os.MkdirAll(filepath.Join(dir, "tmp"), 0o755); err != nil {
		return nil, fmt.Errorf("making nginx's folder: %w", err)
	}
	addr, err := freeAddr()
	if err != nil {
		return nil, fmt.Errorf("finding a port for nginx: %w", err)
	}
	file := filepath.Join(dir, "nginx.conf")
	if err := os.WriteFile(file, []byte(nginxConf(addr, s, os.Geteuid() == 0)), 0o644); err != nil {
		return nil, fmt.Errorf("writing nginx's configuration: %w", err)
	}
	p, err := spawn(ctx, b.nginx, "-p", dir, "-e", "stderr", "-c", file, "-g", "daemon off;")
	if err != nil {
		return nil, err
	}
	p.addr = addr
	return p, p.await(ctx, func() bool { return isListening(addr) })
}

// nginxConf returns a configuration with two workers and paths relative to nginx's prefix. If root
// is true, the workers run as root, because other users cannot access the temporary directory.
func nginxConf(addr string, s site, root bool) string {
	user := ""
	if root {
		user = "user root;\n"
	}
	return user + fmt.Sprintf(`worker_processes 2;
pid nginx.pid;
error_log stderr warn;
worker_rlimit_nofile 16384;
events { worker_connections 16384; }
http {
	access_log off;
	sendfile on;
	tcp_nopush on;
	keepalive_requests 1000000;
	default_type application/octet-stream;
	client_body_temp_path tmp/body;
	proxy_temp_path tmp/proxy;
	fastcgi_temp_path tmp/fastcgi;
	uwsgi_temp_path tmp/uwsgi;
	scgi_temp_path tmp/scgi;
	%s
}
`, s(addr))
}
