package doctor

import (
	"context"
	"net/url"
	"path"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/goenv"
)

// entry is one element of a GOPROXY list.
type entry struct {
	goenv.Entry

	index int // position in the result of goenv.Split
}

// entries parses GOPROXY as the go command does, ignoring everything after "direct" or "off".
func entries(list string) (all []entry) {
	for i, e := range goenv.Split(list) {
		if all = append(all, entry{e, i}); !e.IsProxy() {
			break
		}
	}
	return all
}

// publicProxies lists hosts that are never contacted, in addition to the default GOPROXY's.
var publicProxies = []string{ //nolint:gochecknoglobals // read-only table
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
	text := e.Text
	if !strings.Contains(text, ":/") && !path.IsAbs(text) { // the go command also defaults to https
		text = "https://" + text
	}
	u, err := url.Parse(text)
	if err != nil || u.Host == "" {
		return nil
	}
	u.Path = strings.TrimRight(u.Path, "/")
	return u
}

func (c *checker) replaceEntryCommand(e entry, text string) string {
	list := goenv.Split(c.GoEnv["GOPROXY"])
	list[e.index].Text = text
	return c.setCommand("GOPROXY", goenv.Join(list))
}

func (c *checker) checkProxies(ctx context.Context) {
	all := entries(c.GoEnv["GOPROXY"])
	for i, e := range all {
		u := e.url()
		if !e.IsProxy() || u == nil || c.isPublic(u.Hostname()) {
			continue
		}
		g := &gateway{entry: e, url: u, hasFallback: i+1 < len(all)}
		c.gateways = append(c.gateways, g)
		c.checkGateway(ctx, g)
		if g.isRingmod && i > 0 {
			others := slices.Delete(goenv.Split(c.GoEnv["GOPROXY"]), e.index, e.index+1)
			c.report(Note, "GOPROXY", c.setCommand("GOPROXY", e.Text+","+goenv.Join(others)), "%s is listed before %s, which is used only as a fallback", all[0].Text, g)
		}
		if g.isRingmod && e.Sep == "|" && g.hasFallback {
			c.report(Note, "GOPROXY", c.setCommand("GOPROXY", strings.ReplaceAll(c.GoEnv["GOPROXY"], "|", ",")),
				"with '|', the go command falls back to %s on any error, including failed verification; with ',', only on 404 and 410", all[i+1].Text)
		}
	}
	if len(c.gateways) == 0 {
		c.report(Note, "GOPROXY", c.setCommand("GOPROXY", "URL")+"    # use the URL shown on your gateway's web page", "%q does not include a gateway", c.GoEnv["GOPROXY"])
	}
}
