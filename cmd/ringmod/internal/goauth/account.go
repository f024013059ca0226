package goauth

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/auth/oidc"
	"github.com/ringmod/ringmod/internal/config/privatefile"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
	"github.com/ringmod/ringmod/internal/work"
)

const (
	lockTimeout      = time.Minute // longer than a renewal and an exchange
	lockPollInterval = 20 * time.Millisecond
)

// AccountsDir returns the directory of the user's credentials, or "" if the user has no home directory.
func AccountsDir() string {
	dir, err := os.UserConfigDir()
	if err != nil {
		return ""
	}
	return filepath.Join(dir, "ringmod", "accounts")
}

// accountKind says what an account sends to gateways.
type accountKind string

const (
	companyAccount accountKind = ""       // tokens that come from an identity provider
	staticAccount  accountKind = "static" // a token of the token file
	openAccount    accountKind = "open"   // nothing
)

// account is the result of 'ringmod login' for one cluster. It keeps the provider and the URLs, so that no gateway can redirect
// the credentials later.
type account struct {
	oidc.Client
	oidc.Credentials

	Kind  accountKind `json:"kind,omitempty"`
	Setup *setup      `json:"setup,omitempty"` // nil if login has saved no settings

	// Gateway is the first URL that the person typed, and names the file. Typed has their other URLs, and Listed the operator's.
	Gateway string   `json:"gateway"`
	Typed   []string `json:"typed,omitempty"`
	Listed  []string `json:"listed,omitempty"`

	// Token is the static token, or the cluster's sign-in token. Without one, gateways get the ID token.
	Token  string    `json:"sign_in_token,omitempty"`
	Expiry time.Time `json:"sign_in_expiry,omitzero"`

	// Renewed is the end of the last attempt to renew the ID token, and Failure is its error.
	Renewed  time.Time `json:"renewed,omitzero"`
	Failure  string    `json:"failure,omitempty"`
	TimedOut bool      `json:"timed_out,omitempty"`
	Refused  bool      `json:"refused,omitempty"`
	// Exchanged is the end of the last attempt to get Token, and Rejected is when a 401 was last handled.
	Exchanged time.Time `json:"exchanged,omitzero"`
	Rejected  time.Time `json:"rejected,omitzero"`
}

func (a *account) typed() []string { return append([]string{a.Gateway}, a.Typed...) }

func (a *account) urls() []string { return append(a.typed(), a.Listed...) }

func (a *account) covers(gateway string) bool { return slices.Contains(a.urls(), gateway) }

// startingAt returns the account's URLs, with gateway first if it is one of them.
func (a *account) startingAt(gateway string) []string {
	if !a.covers(gateway) {
		return a.urls()
	}
	return append([]string{gateway}, without(a.urls(), gateway)...)
}

// bearer returns the token for requests to gateways.
func (a *account) bearer() string { return cmp.Or(a.Token, a.IDToken) }

// remaining returns the time until the result of bearer expires.
func (a *account) remaining() time.Duration {
	if a.Token == "" {
		return a.idRemaining()
	}
	return time.Until(a.Expiry)
}

func (a *account) idRemaining() time.Duration {
	token, err := oidc.ParseUnverified(a.IDToken)
	if err != nil {
		return 0
	}
	return time.Until(token.Expiry)
}

func (a *account) provider(ctx context.Context) (*oidc.Provider, error) {
	return oidc.NewVerifier(oidc.Config{}).Discover(ctx, a.Client)
}

// accountFile is the path of an account.
type accountFile string

func fileFor(dir, gateway string) accountFile {
	return accountFile(filepath.Join(dir, fmt.Sprintf("%.12x.json", sha256.Sum256([]byte(gateway)))))
}

func accountFiles(dir string) (files []accountFile, _ error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, entry := range entries {
		if filepath.Ext(entry.Name()) == ".json" {
			files = append(files, accountFile(filepath.Join(dir, entry.Name())))
		}
	}
	return files, err
}

// findAccount returns the file of the account that covers gateway, or "".
func findAccount(dir, gateway string) (accountFile, error) {
	if dir == "" {
		return "", nil
	}
	if file := fileFor(dir, gateway); file.exists() {
		return file, nil
	}
	files, err := accountFiles(dir)
	for _, file := range files {
		if a, err := file.read(); err == nil && a.covers(gateway) {
			return file, nil
		}
	}
	return "", err
}

func (f accountFile) exists() bool {
	_, err := os.Stat(string(f))
	return err == nil
}

func (f accountFile) read() (*account, error) {
	data, err := privatefile.Read(string(f), math.MaxInt64)
	if err != nil {
		return nil, err
	}
	a := new(account)
	if json.Unmarshal(data, a) != nil || (a.IDToken == "" && a.Kind == companyAccount) {
		return nil, fmt.Errorf("%s is damaged: %s", f, oidc.LoginAdvice)
	}
	return a, nil
}

func (f accountFile) write(a *account) error {
	data, err := json.MarshalIndent(a, "", "  ")
	if err != nil {
		return err
	}
	return privatefile.Write(string(f), data)
}

// locked calls change while no other process can. A provider may end a sign-in whose refresh token is used twice.
func (f accountFile) locked(ctx context.Context, change func() error) error {
	if err := os.MkdirAll(filepath.Dir(string(f)), 0o700); err != nil {
		return err
	}
	lock, err := os.OpenFile(string(f)+".lock", os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return err
	}
	defer func() { _ = lock.Close() }()
	ctx, cancel := context.WithTimeoutCause(ctx, lockTimeout, fmt.Errorf("another ringmod process has locked %s", f))
	defer cancel()
	for {
		ok, err := sysfile.TryLock(lock)
		if ok || errors.Is(err, errors.ErrUnsupported) {
			return change()
		}
		if err != nil || work.Sleep(ctx, lockPollInterval) != nil {
			return cmp.Or(err, context.Cause(ctx))
		}
	}
}
