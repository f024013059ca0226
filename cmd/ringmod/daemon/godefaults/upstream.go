package godefaults

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"net"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/ringmod/ringmod/internal/config/goenv"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/config/textfile"
	"github.com/ringmod/ringmod/internal/source/upstream"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
)

// mirror holds the go command's settings from before GOPROXY was set to this gateway. 'go env -w'
// overwrites them, so they are saved for the next start.
type mirror struct{ GOPROXY, GOPRIVATE, GONOPROXY string }

// Upstream holds the settings from which a process chooses its upstream list.
type Upstream struct {
	List, Private             string
	ListFromGo, PrivateFromGo bool   // whether List and Private, respectively, come from the go command's settings
	DataDir                   string // empty unless the process has both a node and a gateway
	HTTPAddr                  string
	Self                      []netip.AddrPort // the addresses of the gateway
	PublicURL                 *url.URL         // may be nil
	Logger                    *slog.Logger
}

// Choose sets cfg.List to the upstream list, without entries that point back to this gateway. If
// u.PrivateFromGo is true, it also sets cfg.Unproxied.
func (u Upstream) Choose(ctx context.Context, cfg *upstream.Config) (err error) {
	list, dropped := u.DropSelf(u.List)
	var env goenv.Settings
	if u.ListFromGo || u.PrivateFromGo {
		env = current(ctx)
	}
	var origin mirror
	switch {
	case u.ListFromGo && len(dropped) == 0:
		origin = mirror{list, env["GOPRIVATE"], env["GONOPROXY"]}
		u.saveMirror(ctx, env, origin)
	case u.ListFromGo:
		if list, origin, err = u.restoreMirror(ctx, env, list); err != nil {
			return err
		}
	case len(dropped) > 0 && (list == "" || list == "direct"):
		return settings.Usagef("--upstream points back to this gateway (%s) and names no other proxy", dropped[0])
	default:
		for _, entry := range dropped {
			u.Logger.WarnContext(ctx, "ignoring an upstream that points back to this gateway", "upstream", entry)
		}
	}
	cfg.List = list
	if u.PrivateFromGo {
		bypass, private := unproxied(env, origin), Matcher(u.Private)
		cfg.Unproxied = func(path string) bool { return bypass(path) || cfg.PrivateList != "" && private(path) }
	}
	return nil
}

// restoreMirror picks the upstream list when GOPROXY names this gateway, preferring the saved
// previous GOPROXY. rest holds the other entries of the current GOPROXY.
func (u Upstream) restoreMirror(ctx context.Context, env goenv.Settings, rest string) (list string, origin mirror, err error) {
	for _, file := range u.mirrorFiles(env) {
		var saved mirror
		data, err := textfile.Config.ReadFile(file)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err == nil {
			err = json.Unmarshal(data, &saved)
		}
		if err != nil {
			return "", origin, settings.Usagef("GOPROXY points back to this gateway, and the previous GOPROXY cannot be read from %s: %w; set --upstream", file, err)
		}
		if _, dropped := u.DropSelf(saved.GOPROXY); len(dropped) == 0 && saved.GOPROXY != "" {
			u.Logger.InfoContext(ctx, "GOPROXY points back to this gateway, using the previous GOPROXY as upstream", "path", file)
			return prepend(saved.GOPROXY, rest), saved, nil
		}
	}
	if rest != "" && rest != "direct" {
		u.Logger.WarnContext(ctx, "ignoring an upstream that points back to this gateway", "upstream", "GOPROXY")
		return rest, origin, nil
	}
	defaults, err := goenv.DefaultProxy(ctx)
	if err != nil {
		return "", origin, settings.Usagef("GOPROXY points back to this gateway, and the go command's default cannot be read: %w; set --upstream", err)
	}
	u.Logger.WarnContext(ctx, "GOPROXY points back to this gateway and no previous value is saved, "+
		"using the go command's default as upstream: set --upstream to use a mirror")
	list, _ = u.DropSelf(defaults)
	return list, mirror{GONOPROXY: u.Private}, nil
}

// saveMirror saves m for the next start. A failure is only logged, as this run is unaffected.
func (u Upstream) saveMirror(ctx context.Context, env goenv.Settings, m mirror) {
	data, _ := json.Marshal(m)
	var failures []error
	files := u.mirrorFiles(env)
	for _, file := range files {
		err := os.MkdirAll(filepath.Dir(file), 0o755)
		if err == nil {
			err = sysfile.WriteAtomic(file, data, 0o600) // a URL may contain a password
		}
		if err != nil {
			failures = append(failures, err)
		}
	}
	if len(files) > 0 && len(failures) == len(files) && env["GOPROXY"] != "" {
		u.Logger.WarnContext(ctx, "cannot save GOPROXY for the next start: set --upstream if GOPROXY will name this gateway", "err", errors.Join(failures...))
	}
}

// mirrorFiles returns up to two paths at which to save the go command's earlier proxy settings (see
// type mirror). One is in the data directory. The other is named after the port and is next to the
// go env file, so that 'ringmod serve', 'ringmod dev' and 'ringmod gateway' share it.
func (u Upstream) mirrorFiles(env goenv.Settings) (files []string) {
	if u.DataDir != "" {
		files = append(files, filepath.Join(u.DataDir, "upstream.json"))
	}
	_, port, _ := net.SplitHostPort(u.HTTPAddr)
	if number, _ := strconv.Atoi(port); number == 0 || env["GOPROXY"] == "" {
		return files
	}
	name := "ringmod-upstream-" + port + ".json"
	if filepath.IsAbs(env["GOENV"]) && env["GOENV"] != os.DevNull {
		return append(files, filepath.Join(filepath.Dir(env["GOENV"]), name))
	}
	if dir, err := os.UserConfigDir(); err == nil {
		files = append(files, filepath.Join(dir, "go", name))
	}
	return files
}

// prepend puts the leading proxies of the GOPROXY list saved in front of the list rest, omitting
// duplicates. If rest names no proxy, prepend returns saved unchanged.
func prepend(saved, rest string) string {
	later := goenv.Split(rest)
	if !slices.ContainsFunc(later, goenv.Entry.IsProxy) {
		return saved
	}
	var first []goenv.Entry
	for _, entry := range goenv.Split(saved) {
		if !entry.IsProxy() {
			break
		}
		if !slices.ContainsFunc(later, func(other goenv.Entry) bool { return other.Text == entry.Text }) {
			first = append(first, entry)
		}
	}
	return goenv.Join(append(first, later...))
}

// DropSelf removes the entries of a list that lead to this gateway, at its address or at --public-url.
func (u Upstream) DropSelf(list string) (kept string, dropped []string) {
	kept, dropped = upstream.DropSelf(list, u.Self)
	if u.PublicURL == nil {
		return kept, dropped
	}
	public := strings.TrimSuffix(u.PublicURL.String(), "/")
	others := slices.DeleteFunc(goenv.Split(kept), func(entry goenv.Entry) bool {
		text := strings.Trim(entry.Text, "/")
		isSelf := strings.EqualFold(text, public) || strings.EqualFold("https://"+text, public)
		if isSelf {
			dropped = append(dropped, public)
		}
		return isSelf
	})
	return goenv.Join(others), dropped
}
