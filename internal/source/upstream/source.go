package upstream

import (
	"context"
	"net/url"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/egress"
	"github.com/ringmod/ringmod/internal/target"
)

// Source is the source of modules and checksum database files. *Client implements it.
type Source interface {
	Fetch(ctx context.Context, t target.Target, v Validators, o cacheapi.Options) (*Response, error)
	FetchListed(ctx context.Context, t target.Target, o cacheapi.Options) (resp *Response, vcs bool, err error)
	Refs(ctx context.Context, path, url string, o cacheapi.Options) (map[string]string, error)
	Offline() bool
	// FetchSumdb tries the upstream proxies first. FetchSumdbFrom goes directly to url.
	FetchSumdb(ctx context.Context, t target.Target, url *url.URL, o cacheapi.Options) (*Response, error)
	FetchSumdbFrom(ctx context.Context, t target.Target, url *url.URL, o cacheapi.Options) (*Response, error)
	Entries() []string // the entries of --upstream, without credentials or paths
	Hosts() []string   // the hosts of all proxies, including private ones
	// SourceOf returns the first network source that a fetch of the module would use.
	SourceOf(path string) egress.Source
	// IsDirect reports whether a fetch of the module begins with version control.
	IsDirect(path string) bool
}

// RequestList requests the version list of a module, and discards it.
func RequestList(ctx context.Context, source Source, path string, o cacheapi.Options) error {
	list, err := target.ForModule(path, target.List)
	if err != nil {
		return err
	}
	resp, err := source.Fetch(ctx, list, Validators{}, o)
	if err != nil {
		return err
	}
	return resp.Body.Close()
}
