package doctor

import (
	"context"
	"net/url"
	"path"
	"slices"
	"strings"
)

// entry is one of GOPROXY.
type entry struct {
	text    string
	behind  string // the separator: "," goes on after 404 and 410 alone, "|" after any failure
	at, end int    // in GOPROXY
}

// entries reads a list as the go command does, to "direct" or "off", which are the last.
func entries(list string) (all []entry) {
	for at := 0; at < len(list); {
		end := len(list)
		if i := strings.IndexAny(list[at:], ",|"); i >= 0 {
			end = at + i
		}
		e := entry{text: strings.TrimSpace(list[at:end]), behind: list[end:min(end+1, len(list))], at: at, end: end}
		if at = end + 1; e.text == "" {
			continue
		}
		if all = append(all, e); e.builtin() {
			break
		}
	}
	return all
}

func (e entry) builtin() bool { return e.text == "direct" || e.text == "off" }

// publicProxies are asked by nothing here, nor is what a go command asks that has no settings.
var publicProxies = []string{ //nolint:gochecknoglobals // a table
	"goproxy.io", "goproxy.cn", "goproxy.dev", "mirrors.aliyun.com", "mirrors.cloud.tencent.com", "athens.azurefd.net", "gocenter.io",
}

// isPublic reports whether a host is that of a public proxy.
func (m *Machine) isPublic(host string) bool {
	return slices.Contains(publicProxies, strings.TrimPrefix(host, "www.")) ||
		slices.ContainsFunc(entries(m.Default), func(e entry) bool {
			u := e.url()
			return !e.builtin() && u != nil && u.Hostname() == host
		})
}

// url returns where an entry leads, nil where that is no host.
func (e entry) url() *url.URL {
	text := e.text
	if !strings.Contains(text, ":/") && !path.IsAbs(text) { // as the go command does
		text = "https://" + text
	}
	u, err := url.Parse(text)
	if err != nil || u.Host == "" {
		return nil
	}
	u.Path = strings.TrimRight(u.Path, "/")
	return u
}

// instead returns GOPROXY with another text for e.
func (x *exam) instead(e entry, text string) string {
	list := x.Go["GOPROXY"]
	return x.set("GOPROXY", list[:e.at]+text+list[e.end:])
}

// proxies asks the gateways of GOPROXY.
func (x *exam) proxies(ctx context.Context) {
	all := entries(x.Go["GOPROXY"])
	for i, e := range all {
		u := e.url()
		if e.builtin() || u == nil || x.isPublic(u.Hostname()) {
			continue
		}
		g := &gateway{entry: e, url: u, next: i+1 < len(all)}
		x.gateways = append(x.gateways, g)
		x.examine(ctx, g)
		if g.ringmod && i > 0 {
			x.say(Note, "GOPROXY", x.set("GOPROXY", e.text+","+all[0].text), "%s is listed before %s, which is used only as a fallback", all[0].text, g)
		}
		if g.ringmod && e.behind == "|" && g.next {
			x.say(Note, "GOPROXY", x.set("GOPROXY", strings.ReplaceAll(x.Go["GOPROXY"], "|", ",")),
				"with '|', the go command falls back to %s on any error, including failed verification; with ',', only on 404 and 410", all[i+1].text)
		}
	}
	if len(x.gateways) == 0 {
		x.say(Note, "GOPROXY", x.set("GOPROXY", "URL")+"    # use the URL shown on your gateway's web page", "%q does not include a gateway", x.Go["GOPROXY"])
	}
}
