package api

import (
	"context"
	"net/http"

	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/config/patterns"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Prefix is the path below which the handler serves its routes.
const Prefix = "/-/api/v1/"

// Route is an operation of the API. A GET route also accepts HEAD.
type Route struct {
	Method, Path string

	parse func(*Client, *http.Request) (operation, error)
}

// operation runs a parsed request.
type operation func(context.Context) (proto.Message, error)

// Routes returns every route. Each needs a row in docs/reference/inventory-api.md and requests in
// the isolation test in test/proxy.
func Routes() []Route {
	return []Route{
		{http.MethodGet, Prefix + "versions", parseVersions},
		{http.MethodGet, Prefix + "modules", parseModules},
		{http.MethodGet, Prefix + "vulns", parseVulns},
		{http.MethodPost, Prefix + "vulns", parseVulns},
		{http.MethodGet, Prefix + "uses", parseUses},
	}
}

func parseVersions(c *Client, r *http.Request) (operation, error) {
	req := &ringmodv1.ListVersionsRequest{}
	err := parseQuery(r.URL.RawQuery, params{
		"pattern": single(&req.Pattern, patterns.Parse), "search": single(&req.Search, parseText),
		"module": repeated(&req.Modules, parseModule), "version": single(&req.Version, parseVersion),
		"in_use": single(&req.InUse, parseBool), "readers": single(&req.Readers, parseBool),
		"page_size": single(&req.PageSize, parsePageSize), "page_token": single(&req.PageToken, parseText),
	})
	return func(ctx context.Context) (proto.Message, error) { return c.ListVersions(ctx, req) }, err
}

func parseModules(c *Client, r *http.Request) (operation, error) {
	req := &ringmodv1.ListModulesRequest{}
	err := parseQuery(r.URL.RawQuery, params{
		"pattern": single(&req.Pattern, patterns.Parse), "search": single(&req.Search, parseText), "private": single(&req.Private, parseBool),
		"page_size": single(&req.PageSize, parsePageSize), "page_token": single(&req.PageToken, parseText),
	})
	return func(ctx context.Context) (proto.Message, error) { return c.ListModules(ctx, req) }, err
}

func parseVulns(c *Client, r *http.Request) (operation, error) {
	req := &ringmodv1.VulnsRequest{}
	err := parseQuery(r.URL.RawQuery, params{
		"pattern": single(&req.Pattern, patterns.Parse), "id": single(&req.Id, parseText),
		"page_size": single(&req.PageSize, parsePageSize), "page_token": single(&req.PageToken, parseText),
	})
	if err == nil && r.Method == http.MethodPost {
		req.Versions, err = parseBody(r.Body)
	}
	return func(ctx context.Context) (proto.Message, error) { return c.Vulns(ctx, req) }, err
}

func parseUses(c *Client, r *http.Request) (operation, error) {
	req := &ringmodv1.UsesRequest{}
	err := parseQuery(r.URL.RawQuery, params{
		"module": single(&req.Module, parseModule), "version": single(&req.Version, parseVersion), "all_versions": single(&req.AllVersions, parseBool),
		"page_size": single(&req.PageSize, parsePageSize), "page_token": single(&req.PageToken, parseText),
	})
	if err == nil && req.GetModule() == "" {
		err = invalid("parameter module is required: add module=PATH")
	}
	return func(ctx context.Context) (proto.Message, error) { return c.Uses(ctx, req) }, err
}
