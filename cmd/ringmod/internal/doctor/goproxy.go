package doctor

import (
	"context"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/config/goenv"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
)

// entry is one element of a GOPROXY list.
type entry struct {
	goenv.Entry

	index int // position in the result of goenv.Split
}

// entries parses GOPROXY as the go command does, ignoring everything after "direct" or "off".
func entries(list string) (all []entry) {
	for i, e := range goenv.Split(list) {
		all = append(all, entry{e, i})
		if !e.IsProxy() {
			break
		}
	}
	return all
}

// publicProxies lists hosts that are never contacted, in addition to the default GOPROXY's.
var publicProxies = []string{
	"goproxy.io", "goproxy.cn", "goproxy.dev", "mirrors.aliyun.com", "mirrors.cloud.tencent.com", "athens.azurefd.net", "gocenter.io",
}

func (m *Machine) isPublic(host string) bool {
	return slices.Contains(publicProxies, strings.TrimPrefix(host, "www.")) ||
		slices.ContainsFunc(entries(m.DefaultProxy), func(e entry) bool {
			u := e.url()
			return e.IsProxy() && u != nil && u.Hostname() == host
		})
}

// url returns the entry's URL, or nil if it is invalid or has no host.
func (e entry) url() *url.URL {
	u, err := url.Parse(goenv.WithScheme(e.Text))
	if err != nil || u.Host == "" {
		return nil
	}
	u.Path = strings.TrimRight(u.Path, "/")
	return u
}

// isInvalid reports whether the go command rejects a GOPROXY that contains e.
func (e entry) isInvalid() bool {
	u, err := url.Parse(goenv.WithScheme(e.Text))
	return e.IsProxy() && (err != nil || !slices.Contains([]string{"http", "https", "file"}, u.Scheme))
}

func (c *checker) replaceEntryCommand(e entry, text string) string {
	list := goenv.Split(c.GoEnv["GOPROXY"])
	list[e.index].Text = text
	return c.proxyCommand(goenv.Join(list))
}

func (c *checker) checkProxies(ctx context.Context) {
	all := entries(c.GoEnv["GOPROXY"])
	if i := slices.IndexFunc(all, entry.isInvalid); i >= 0 {
		c.report(Fail, "GOPROXY", "", "%q is not an http, https or file URL, so the go command rejects the whole list; correct or remove it", redact(all[i].Text))
		return
	}
	for i, e := range all {
		u := e.url()
		if !e.IsProxy() || u == nil || c.isPublic(u.Hostname()) {
			continue
		}
		g := &gateway{entry: e, url: u, hasFallback: i+1 < len(all), isBackup: slices.ContainsFunc(c.gateways, c.suffices)}
		c.gateways = append(c.gateways, g)
		c.checkGateway(ctx, g)
	}
	c.checkOrder(all)
	list, fix := redact(c.GoEnv["GOPROXY"]), c.proxyCommand("URL")+"    # use the URL shown on your gateway's web page"
	switch {
	case len(c.gateways) > 0:
		c.suggestWorkingGateway()
		c.suggestSwitch()
	case !slices.ContainsFunc(all, entry.mayServe):
		c.report(Fail, "GOPROXY", fix, "%q allows no downloads: no entry is a proxy, an existing directory or direct", list)
	default:
		c.report(Note, "GOPROXY", fix, "%q does not include a gateway", list)
	}
}

// checkOrder reports the entries that take requests from the gateways. Gateways may follow each other with either separator.
func (c *checker) checkOrder(all []entry) {
	for _, g := range c.gateways {
		if !g.isRingmod {
			continue
		}
		if g == c.displacedGateway() {
			c.report(Note, "GOPROXY", c.frontCommand(g), "%s is listed before %s, which is used only as a fallback", redact(all[0].Text), g)
		}
		if g.Sep == "|" && g.hasFallback && !c.mayBeRingmod(g.index+1) {
			c.report(Note, "GOPROXY", c.commaCommand(g),
				"with '|', the go command falls back to %s on any error, including failed verification; with ',', only on 404 and 410", redact(all[g.index+1].Text))
		}
	}
}

// gatewayAt returns the checked proxy at an index of GOPROXY, or nil.
func (c *checker) gatewayAt(index int) *gateway {
	if i := slices.IndexFunc(c.gateways, func(g *gateway) bool { return g.index == index }); i >= 0 {
		return c.gateways[i]
	}
	return nil
}

// mayBeRingmod is also true for a proxy that is down, which has its own finding.
func (c *checker) mayBeRingmod(index int) bool {
	g := c.gatewayAt(index)
	return g != nil && (g.isRingmod || !g.usable)
}

// displacedGateway returns the first ringmod gateway if GOPROXY starts with another proxy, and otherwise nil.
func (c *checker) displacedGateway() *gateway {
	if i := slices.IndexFunc(c.gateways, func(g *gateway) bool { return g.isRingmod }); i >= 0 && !c.mayBeRingmod(0) {
		return c.gateways[i]
	}
	return nil
}

// frontCommand returns a command that moves g and the gateways directly after it to the front, followed by a comma.
func (c *checker) frontCommand(g *gateway) string {
	list, end := goenv.Split(c.GoEnv["GOPROXY"]), g.index+1
	for c.mayBeRingmod(end) {
		end++
	}
	list[end-1].Sep = ","
	return c.proxyCommand(goenv.Join(slices.Concat(list[g.index:end], list[:g.index], list[end:])))
}

// commaCommand returns a command that replaces the pipe after g. It does not undo the fix for the order.
func (c *checker) commaCommand(g *gateway) string {
	if first := c.displacedGateway(); first != nil {
		return c.frontCommand(first)
	}
	list := goenv.Split(c.GoEnv["GOPROXY"])
	list[g.index].Sep = ","
	return c.proxyCommand(goenv.Join(list))
}

// suffices reports whether the go command needs no entry after g for the modules that g serves.
func (c *checker) suffices(g *gateway) bool {
	return g.isRingmod && g.usable && (g.servesSumdb || c.GoEnv["GOSUMDB"] == "off")
}

// suggestWorkingGateway offers a working gateway as the fix for failed entries that have no other.
// It never suggests the default GOPROXY or the rest of the list, which would receive private names.
func (c *checker) suggestWorkingGateway() {
	working := slices.IndexFunc(c.gateways, func(g *gateway) bool { return g.isRingmod && g.usable })
	for i, f := range c.findings {
		if working >= 0 && f.Subject == "GOPROXY" && f.Verdict == Fail && f.Fix == "" {
			c.findings[i].Fix = c.proxyCommand(c.gateways[working].Text) + "    # for now, if this gateway may see your private module names"
		}
	}
}

// mayServe reports whether e is neither "off" nor a missing directory.
func (e entry) mayServe() bool {
	if u, err := url.Parse(e.Text); err == nil && u.Scheme == "file" {
		info, err := os.Stat(sysfile.FromURL(u.Path))
		return err == nil && info.IsDir()
	}
	return e.Text != "off"
}

// proxyCommand returns the command that sets GOPROXY to list, without its credentials.
func (c *checker) proxyCommand(list string) string {
	if redacted := redact(list); redacted != list {
		return c.setCommand("GOPROXY", redacted) + "    # replace CREDENTIALS"
	}
	return c.setCommand("GOPROXY", list)
}

// userinfo matches the scheme and credentials of a GOPROXY entry, even if the URL is invalid.
var userinfo = regexp.MustCompile(`^(\w+://)?.*@`)

// redact replaces the user names and passwords in a GOPROXY list with a placeholder.
func redact(list string) string {
	for _, e := range goenv.Split(list) {
		if u, err := url.Parse(goenv.WithScheme(e.Text)); err != nil || u.User != nil {
			list = strings.Replace(list, e.Text, userinfo.ReplaceAllString(e.Text, "${1}CREDENTIALS@"), 1)
		}
	}
	return list
}
