package goauth

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/shell"
	"github.com/ringmod/ringmod/internal/config/goenv"
	"github.com/ringmod/ringmod/internal/modules/privacy"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/textfmt"
)

// setup records how login has changed the go command's saved settings, so that logout can undo that.
type setup struct {
	Time    time.Time      `json:"time"`
	Before  goenv.Settings `json:"before"` // an empty value was not saved
	After   goenv.Settings `json:"after"`
	Private []string       `json:"private,omitempty"` // the cluster's patterns
}

func (f accountFile) setupTime() time.Time {
	if a, err := f.read(); err == nil && a.Setup != nil {
		return a.Setup.Time
	}
	return time.Time{}
}

func (l *Login) envFile() goenv.File { return goenv.File(l.GoEnv["GOENV"]) }

// pairs returns the settings as NAME=VALUE.
func pairs(s goenv.Settings) (all []string) {
	for _, name := range append([]string{"GOPRIVATE"}, settingNames...) {
		if value, ok := s[name]; ok {
			all = append(all, name+"="+value)
		}
	}
	return all
}

// configure saves or prints the settings for a stored account, and reports whether it has saved them.
func (l *Login) configure(ctx context.Context, a *account, s goenv.Settings, private string) bool {
	if l.Print {
		fmt.Fprintf(l.Out, "To use this account with the go command, run:\n\n  %s\n", shell.Default().GoEnv(pairs(s)...))
		return false
	}
	file := l.envFile()
	a.Setup = cmp.Or(a.Setup, &setup{Before: goenv.Settings{}, After: goenv.Settings{}})
	a.Setup.Time, a.Setup.Private = time.Now(), sliceutil.Unique(append(a.Setup.Private, validPatterns(private)...))
	var changed []string
	for _, name := range settingNames {
		value, isSet := s[name]
		if !isSet || value == file.Get(name) {
			continue
		}
		if earlier, ok := a.Setup.After[name]; !ok || earlier != file.Get(name) { // or else keep what preceded the first login
			a.Setup.Before[name] = file.Get(name)
		}
		a.Setup.After[name], changed = value, append(changed, name)
	}
	err := l.save(ctx, a) // first, so that logout can undo whatever is saved
	if err == nil {
		err = file.Set(ctx, s)
	}
	switch {
	case err != nil:
		l.warn("the go command's settings were not saved (%v); to use them in this shell, run:\n\n  %s\n", err, shell.Default().Export(pairs(s)...))
	case len(changed) == 0:
		fmt.Fprintln(l.Out, "The go command already has the right settings.")
	default:
		fmt.Fprintf(l.Out, "Saved %s for the go command. 'ringmod logout' undoes that.\n", textfmt.List(changed))
	}
	return err == nil
}

// restore undoes the account's setup, except for the settings that the user has changed since.
func (l *Login) restore(ctx context.Context, a *account) {
	file, s := l.envFile(), goenv.Settings{}
	if a.Setup == nil || file.IsOff() {
		if slices.ContainsFunc(goenv.Split(l.GoEnv["GOPROXY"]), a.isOwn) {
			fmt.Fprintln(l.Out, "GOPROXY still lists the gateway, because login has saved no settings.")
		}
		return
	}
	var kept []string
	for _, name := range settingNames {
		switch after, ok := a.Setup.After[name]; {
		case ok && file.Get(name) == after:
			s[name] = a.Setup.Before[name]
		case ok && file.Get(name) != a.Setup.Before[name] && !l.handOver(ctx, a.Setup, name):
			kept = append(kept, name)
		}
	}
	if err := l.keepPrivate(a, s); err != nil {
		l.warn("%v", err)
		return
	}
	if err := file.Set(ctx, s); err != nil {
		l.warn("the go command's settings were not restored (%v); to use the earlier ones in this shell, run:\n\n  %s\n", err, shell.Default().Export(pairs(s)...))
		return
	}
	if len(s) > 0 && len(a.Setup.Private) > 0 {
		fmt.Fprintf(l.Out, "Restored the go command's settings. The names in %s stay private.\n", textfmt.List(a.Setup.Private))
	} else if len(s) > 0 {
		fmt.Fprintln(l.Out, "Restored the go command's settings.")
	}
	if len(kept) > 0 {
		l.warn("these settings have changed since the login, and were not restored: %s", strings.Join(kept, ", "))
	}
}

// handOver makes the later login that has replaced a setting of s restore what preceded s. It reports whether there is one.
func (l *Login) handOver(ctx context.Context, s *setup, name string) (found bool) {
	files, _ := accountFiles(l.Dir) // without any, the caller warns
	for _, file := range files {
		_ = file.locked(ctx, func() error {
			later, err := file.read()
			if err != nil || later.Setup == nil || later.Setup.After[name] == "" || later.Setup.Before[name] != s.After[name] {
				return err
			}
			later.Setup.Before[name], later.Setup.Private = s.Before[name], sliceutil.Unique(append(later.Setup.Private, s.Private...))
			err = file.write(later)
			found = found || err == nil
			return err
		})
	}
	return found
}

// keepPrivate adds to s, the settings to restore, what keeps the cluster's private names from other proxies and the checksum database.
func (l *Login) keepPrivate(a *account, s goenv.Settings) error {
	saved := func(name string) string {
		if value, ok := s[name]; ok {
			return value
		}
		return l.envFile().Get(name)
	}
	private := a.Setup.Private
	if after, ok := a.Setup.After["GONOSUMDB"]; ok { // the user has added those that the cluster got since
		private = append(private, without(validPatterns(l.envFile().Get("GONOSUMDB")), append(validPatterns(after), "none")...)...)
	}
	lacking := func(list string) []string {
		return sliceutil.Filter(private, func(pattern string) bool { return !privacy.Patterns(list).Match(pattern) })
	}
	names := []string{"GONOSUMDB", "GONOPROXY"}
	if a.receivesAll(saved("GOPROXY")) && a.receivesAll(cmp.Or(l.Getenv("GOPROXY"), saved("GOPROXY"))) {
		names = names[:1]
	}
	usesGoPrivate := len(names) == 2 && (l.Getenv("GOPRIVATE") == "" || len(lacking(l.Getenv("GOPRIVATE"))) == 0)
	for _, name := range names {
		exported, value := l.Getenv(name), saved(name)
		switch {
		case exported != "" && len(lacking(exported)) > 0 && name == "GONOPROXY":
			return fmt.Errorf("the go command's settings were not restored, because the environment variable GONOPROXY would send %s to another proxy; "+
				"run '%s' before you change GOPROXY", lacking(exported)[0], shell.Default().Export(name+"="+withPatterns(exported, private)))
		case value == "" && usesGoPrivate:
			name, value = "GOPRIVATE", saved("GOPRIVATE")
		case value == "": // a saved GOPRIVATE would be overridden, or would bypass the gateway
			value = cmp.Or(l.Getenv("GOPRIVATE"), saved("GOPRIVATE"))
		}
		if more := lacking(value); len(more) > 0 {
			s[name] = withPatterns(value, more)
		}
	}
	return nil
}
