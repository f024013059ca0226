package daemon

import (
	"encoding/json"
	"errors"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/config/textfile"
	"github.com/ringmod/ringmod/internal/sysfile"
	"github.com/ringmod/ringmod/node/upstream"
)

// mirror is where the go command downloaded modules before GOPROXY was set to this gateway.
// 'go env -w' overwrites that setting, so it is saved for the next start.
type mirror struct{ GOPROXY, GOPRIVATE, GONOPROXY string }

// chooseUpstream sets the list of cfg, without the entries that lead back to this gateway, and
// which modules bypass it.
func (b *base) chooseUpstream(cfg *upstream.Config) (err error) {
	list, dropped := b.dropSelf(b.Upstream)
	var now goSettings
	if b.upstreamOfGo || b.privateOfGo {
		now = currentGoSettings()
	}
	var origin mirror
	switch {
	case b.upstreamOfGo && len(dropped) == 0:
		origin = mirror{list, now.GOPRIVATE, now.GONOPROXY}
		b.saveMirror(now, origin)
	case b.upstreamOfGo:
		if list, origin, err = b.restoreMirror(now, list); err != nil {
			return err
		}
	case len(dropped) > 0 && (list == "" || list == "direct"):
		return settings.Usagef("--upstream points back to this gateway (%s) and names no other proxy", dropped[0])
	default:
		for _, entry := range dropped {
			b.log.Warn("ignoring an upstream that points back to this gateway", "upstream", entry)
		}
	}
	cfg.List = list
	if b.privateOfGo {
		bypass, private := unproxied(now, origin), matches(b.Private)
		cfg.Unproxied = func(path string) bool { return bypass(path) || b.PrivateUpstream != "" && private(path) }
	}
	return nil
}

// restoreMirror returns the upstream list when GOPROXY names this gateway; rest are its other entries.
func (b *base) restoreMirror(now goSettings, rest string) (list string, origin mirror, err error) {
	for _, file := range b.mirrorFiles(now) {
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
		if _, dropped := b.dropSelf(saved.GOPROXY); len(dropped) == 0 && saved.GOPROXY != "" {
			b.log.Info("GOPROXY points back to this gateway, using the previous GOPROXY as upstream", "path", file)
			return prepend(saved.GOPROXY, rest), saved, nil
		}
	}
	if rest != "" && rest != "direct" {
		b.log.Warn("ignoring an upstream that points back to this gateway", "upstream", "GOPROXY")
		return rest, origin, nil
	}
	defaults, err := readGoSettings("GOENV=off", "GOPROXY=")
	if err != nil {
		return "", origin, settings.Usagef("GOPROXY points back to this gateway, and the go command's default cannot be read: %w; set --upstream", err)
	}
	b.log.Warn("GOPROXY points back to this gateway and no previous value is saved, using the go command's default as upstream: set --upstream to use a mirror")
	list, _ = b.dropSelf(defaults.GOPROXY)
	return list, mirror{GONOPROXY: b.Private}, nil
}

// saveMirror saves m for the next start. A failure is logged: this start does not need it.
func (b *base) saveMirror(now goSettings, m mirror) {
	data, _ := json.Marshal(m)
	var failures []error
	files := b.mirrorFiles(now)
	for _, file := range files {
		err := os.MkdirAll(filepath.Dir(file), 0o755)
		if err == nil {
			err = sysfile.WriteAtomic(file, data, 0o600) // a URL may contain a password
		}
		if err != nil {
			failures = append(failures, err)
		}
	}
	if len(files) > 0 && len(failures) == len(files) && now.GOPROXY != "" {
		b.log.Warn("cannot save GOPROXY for the next start: set --upstream if GOPROXY will name this gateway", "err", errors.Join(failures...))
	}
}

// mirrorFiles returns where the mirror is saved: in the data directory, and by port next to the go
// command's own settings, where serve, dev and gateway find each other's.
func (b *base) mirrorFiles(now goSettings) (files []string) {
	if b.Node && b.Gateway {
		files = append(files, filepath.Join(b.DataDir, "upstream.json"))
	}
	_, port, _ := net.SplitHostPort(b.HTTPAddr)
	if number, _ := strconv.Atoi(port); number == 0 || now.GOPROXY == "" {
		return files
	}
	name := "ringmod-upstream-" + port + ".json"
	if filepath.IsAbs(now.GOENV) && now.GOENV != os.DevNull {
		return append(files, filepath.Join(filepath.Dir(now.GOENV), name))
	}
	if dir, err := os.UserConfigDir(); err == nil {
		files = append(files, filepath.Join(dir, "go", name))
	}
	return files
}

// listEntry matches an entry of a GOPROXY list and the separator after it.
var listEntry = regexp.MustCompile(`([^,|]+)([,|]?)`)

// prepend returns the proxies of saved followed by rest, or saved alone if rest names no proxy.
func prepend(saved, rest string) string {
	isProxy := func(entry []string) bool {
		return !slices.Contains([]string{"direct", "off"}, strings.TrimSpace(entry[1]))
	}
	later := listEntry.FindAllStringSubmatch(rest, -1)
	if !slices.ContainsFunc(later, isProxy) {
		return saved
	}
	var list strings.Builder
	for _, entry := range listEntry.FindAllStringSubmatch(saved, -1) {
		if !isProxy(entry) {
			break
		}
		if !slices.ContainsFunc(later, func(other []string) bool { return other[1] == entry[1] }) {
			list.WriteString(entry[1] + (entry[2] + ",")[:1])
		}
	}
	return list.String() + rest
}

// dropSelf removes the entries of a list that lead to this gateway, at its address or at
// --public-url. The nodes of 'ringmod dev' have the address of its first gateway.
func (b *base) dropSelf(list string) (kept string, dropped []string) {
	var self []netip.AddrPort
	if b.Listeners.HTTP != nil {
		if tcp, ok := b.Listeners.HTTP.Addr().(*net.TCPAddr); ok {
			self = append(self, tcp.AddrPort())
		}
	} else if tcp, err := net.ResolveTCPAddr("tcp", b.HTTPAddr); err == nil && tcp.Port != 0 {
		if tcp.IP == nil {
			tcp.IP = net.IPv6unspecified
		}
		self = append(self, tcp.AddrPort())
	}
	kept, dropped = upstream.DropSelf(list, self)
	if b.public == nil {
		return kept, dropped
	}
	public := strings.TrimSuffix(b.public.String(), "/")
	kept = listEntry.ReplaceAllStringFunc(kept, func(entry string) string {
		if url := strings.Trim(entry, " /,|"); !strings.EqualFold(url, public) && !strings.EqualFold("https://"+url, public) {
			return entry
		}
		dropped = append(dropped, public)
		return ""
	})
	return strings.TrimRight(kept, ",|"), dropped
}
