package config

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/ringmod/ringmod/gateway/hook"
	"github.com/ringmod/ringmod/internal/auth/access"
	"github.com/ringmod/ringmod/internal/auth/oidc"
	"github.com/ringmod/ringmod/internal/config/gossipkey"
	"github.com/ringmod/ringmod/internal/config/pemfile"
	"github.com/ringmod/ringmod/internal/config/reload"
	"github.com/ringmod/ringmod/internal/config/secret"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/config/textfile"
	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/node/credentials"
)

// ValidFile is a file that CheckFiles has loaded. Only token and rules files have a digest.
type ValidFile struct{ Path, Digest string }

// CheckFiles loads the files that a process reads after Resolve, and logs their warnings. It writes nothing, and does not
// use the network. The error describes all invalid files, and those with placeholders or encrypted keys, of which a process only warns.
// private has the patterns that anonymous access should not cover.
func (o *Options) CheckFiles(log *slog.Logger, private string) (valid []ValidFile, failed error) {
	check := func(flag, path string, load func(path string) (digest string, _ error)) {
		if path == "" {
			return
		}
		if digest, err := load(path); err != nil {
			failed = errors.Join(failed, settings.Usagef("%s: %w", flag, err))
		} else {
			valid = append(valid, ValidFile{path, digest})
		}
	}
	check("--auth-file", o.AuthFile, func(path string) (string, error) { return tokensDigest(path, private, log) })
	check("--rules", o.RulesFile, rulesDigest)
	check("--credentials", o.Credentials, func(path string) (string, error) {
		trap := newSecretTrap(path, log)
		_, err := credentials.Open(credentials.Config{File: path, Private: o.Private, Logger: slog.New(trap)})
		return "", cmp.Or(err, *trap.caught)
	})
	check("--git-config", o.GitConfig, func(path string) (string, error) {
		return noDigest(credentials.Open(credentials.Config{GitConfig: path}))
	})
	check("--hook-secret-file", o.HookSecretFile, func(path string) (string, error) {
		trap := newSecretTrap(path, log)
		_, err := hook.OpenSecrets(path, slog.New(trap))
		return "", cmp.Or(err, *trap.caught)
	})
	if o.ClusterKeyFile != "" { // it can replace the remaining files
		return valid, failed
	}
	check("--peer-cert, --peer-key", o.PeerCert, func(path string) (string, error) {
		cert, certErr := textfile.PEM.ReadFile(path)
		key, keyErr := textfile.PEM.ReadFile(o.PeerKey)
		if err := errors.Join(certErr, keyErr); err != nil {
			return "", err
		}
		return noDigest(pemfile.Pair(path, cert, o.PeerKey, key))
	})
	check("--peer-ca", o.PeerCA, func(path string) (string, error) {
		data, err := textfile.PEM.ReadFile(path)
		if err != nil {
			return "", err
		}
		return noDigest(pemfile.Certificates(path, data))
	})
	if o.Gossips() {
		check("--gossip-key-file", o.GossipKeyFile, func(path string) (string, error) { return noDigest(gossipkey.Read(path)) })
	}
	return valid, failed
}

func noDigest(_ any, err error) (string, error) { return "", err }

func tokensDigest(path, private string, log *slog.Logger) (string, error) {
	trap := newSecretTrap(path, log)
	var normalized string
	tokens, err := access.New(access.Config{
		File: path, OIDC: oidc.Config{Logger: slog.New(trap)},
		OnFileChange: func(_, after, _ string) { normalized = after },
	})
	if err := cmp.Or(err, *trap.caught); err != nil {
		return "", err
	}
	warnings, err := access.Vet([]byte(normalized), private)
	for _, text := range warnings {
		log.Warn("the token file may have a mistake", "err", text)
	}
	return tokens.Status().GetDigest(), err
}

// secretTrap turns a loader's warnings about unusable secrets into errors, and passes other records on.
// The file cannot be read again for that purpose, because it may be a pipe.
type secretTrap struct {
	slog.Handler

	path   string
	caught *error // shared with the results of WithAttrs
}

func newSecretTrap(path string, log *slog.Logger) secretTrap {
	return secretTrap{Handler: log.Handler(), path: path, caught: new(error)}
}

func (t secretTrap) WithAttrs(attrs []slog.Attr) slog.Handler {
	t.Handler = t.Handler.WithAttrs(attrs)
	return t
}

func (t secretTrap) Handle(ctx context.Context, r slog.Record) error {
	for attr := range r.Attrs {
		if err, ok := attr.Value.Any().(error); ok && (errors.Is(err, secret.ErrPlaceholder) || errors.Is(err, secret.ErrPassphrase)) {
			*t.caught = errors.Join(*t.caught, fmt.Errorf("%s: %w", t.path, err))
			return nil
		}
	}
	return t.Handler.Handle(ctx, r)
}

func rulesDigest(path string) (string, error) {
	data, err := reload.Read(path, policy.MaxFile)
	if err != nil {
		return "", err
	}
	rules, err := policy.Parse(data)
	if err != nil {
		return "", fmt.Errorf("%s: %w", path, err)
	}
	return rules.Digest(), nil
}
