package api

import (
	"context"
	"net/http"

	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/catalog"
	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/config/patterns"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Prefix is the path below which the handler serves its routes.
const Prefix = "/-/api/v1/"

// Route is an operation of the API. A GET route also accepts HEAD.
type Route struct {
	Method, Path string
	Doc          string // describes the result in the HTTP API reference, in Markdown

	parse func(*Client, *http.Request) (operation, error)
}

// operation runs a parsed request.
type operation func(context.Context) (proto.Message, error)

// withCoverage returns the response of a result. Its coverage is one of its JSON fields.
func withCoverage[T coverage.Response](result coverage.Result[T], err error) (T, error) {
	resp, _ := result.Partial()
	return resp, err
}

// Routes returns every route. 'make docs' copies them to docs/reference/http-api.md. Each needs
// requests in the isolation test in test/proxy.
func Routes() []Route {
	return []Route{
		{http.MethodGet, Prefix + "versions", "Cached, archived and published versions.", parseVersions},
		{http.MethodGet, Prefix + "modules", "One entry per module.", parseModules},
		{http.MethodGet, Prefix + "vulns", "Vulnerabilities of the versions in use.", parseVulns},
		{http.MethodPost, Prefix + "vulns", "Vulnerabilities of the versions in the body, whether or not they are in use.", parseVulns},
		{http.MethodGet, Prefix + "uses", "Private modules that require a module, and clients that downloaded it.", parseUses},
		{http.MethodPost, Prefix + "rules/check", "The rules' decisions on the versions in the body.", parseCheckRules},
		{http.MethodGet, Prefix + "rules/decisions", "This gateway's last 200 decisions, the latest first.", parseDecisions},
	}
}

func parseVersions(c *Client, r *http.Request) (operation, error) {
	req := &ringmodv1.ListVersionsRequest{Licenses: true}
	err := parseQuery(r.URL.RawQuery, params{
		"pattern": single(&req.Pattern, patterns.Parse), "search": single(&req.Search, parseText),
		"module": repeated(&req.Modules, parseModule), "version": single(&req.Version, parseVersion),
		"in_use": single(&req.InUse, parseBool), "readers": single(&req.Readers, parseBool), "reader": single(&req.Reader, parseText),
		"page_size": single(&req.PageSize, parsePageSize), "page_token": single(&req.PageToken, parseText),
	})
	if req.GetReader() != "" {
		catalog.SelectReader(req, req.GetReader())
		req.Licenses = false
	}
	return func(ctx context.Context) (proto.Message, error) { return withCoverage(c.ListVersions(ctx, req)) }, err
}

func parseModules(c *Client, r *http.Request) (operation, error) {
	req := &ringmodv1.ListModulesRequest{}
	err := parseQuery(r.URL.RawQuery, params{
		"pattern": single(&req.Pattern, patterns.Parse), "search": single(&req.Search, parseText), "private": single(&req.Private, parseBool),
		"page_size": single(&req.PageSize, parsePageSize), "page_token": single(&req.PageToken, parseText),
	})
	return func(ctx context.Context) (proto.Message, error) { return withCoverage(c.ListModules(ctx, req)) }, err
}

func parseVulns(c *Client, r *http.Request) (operation, error) {
	req := &ringmodv1.VulnsRequest{}
	err := parseQuery(r.URL.RawQuery, params{
		"pattern": single(&req.Pattern, patterns.Parse), "id": single(&req.Id, parseText),
		"page_size": single(&req.PageSize, parsePageSize), "page_token": single(&req.PageToken, parseText),
	})
	if err == nil && r.Method == http.MethodPost {
		var doc versionsBody
		if err = decodeBody(r.Body, &doc); err == nil && len(doc.Versions) == 0 {
			err = invalid("request body lists no versions: send JSON such as %s, or use GET for the versions in use", bodyExample)
		}
		if err == nil {
			req.Versions, err = doc.parse()
		}
	}
	return func(ctx context.Context) (proto.Message, error) { return withCoverage(c.Vulns(ctx, req)) }, err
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
	return func(ctx context.Context) (proto.Message, error) { return withCoverage(c.Uses(ctx, req)) }, err
}

func parseCheckRules(c *Client, r *http.Request) (operation, error) {
	if r.URL.RawQuery != "" {
		return nil, invalid("this route has no parameters: send JSON such as %s", bodyExample)
	}
	var doc struct {
		versionsBody

		Rules   string `json:"rules"`
		Private string `json:"private"`
		Direct  string `json:"direct"`
	}
	if err := decodeBody(r.Body, &doc); err != nil {
		return nil, err
	}
	versions, err := doc.parse()
	req := &ringmodv1.CheckRulesRequest{Versions: versions, Rules: doc.Rules, Private: doc.Private, Direct: doc.Direct}
	return func(ctx context.Context) (proto.Message, error) { return c.CheckRules(ctx, req) }, err
}

func parseDecisions(c *Client, r *http.Request) (operation, error) {
	var pattern string
	var limit uint32
	err := parseQuery(r.URL.RawQuery, params{"pattern": single(&pattern, patterns.Parse), "limit": single(&limit, parsePageSize)})
	return func(ctx context.Context) (proto.Message, error) { return c.Decisions(ctx, pattern, int(limit)), nil }, err
}
