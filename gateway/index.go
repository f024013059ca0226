package gateway

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/ringmod/ringmod/gateway/authz"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	maxIndexed  = 2000 // default and maximum page size, in versions
	indexFormat = "2006-01-02T15:04:05.000000Z"
)

// Index returns a page of the module index, the log of stored versions. Errors are *cacheapi.Error.
type Index func(ctx context.Context, req *ringmodv1.ModuleIndexRequest) (*ringmodv1.ModuleIndexResponse, error)

func (g *Gateway) parseIndex(x *exchange, path string) (resource, bool) {
	req, err := indexRequest(x.r.URL.Query())
	if err != nil {
		x.reject(http.StatusBadRequest, err.Error())
		return resource{}, false
	}
	req.IncludePrivate = req.GetIncludePrivate() || path == privateIndexPath
	return resource{index: req}, true
}

// serveIndex serves a page of the index, without the versions that the client may not read.
func (g *Gateway) serveIndex(x *exchange, res resource) {
	mayRead := func(path string) bool {
		if !res.index.GetIncludePrivate() && g.isPrivate(target.Target{Path: path}) { // the node applies only its own patterns
			return false
		}
		return g.authz.Authorize(x.r.Context(), &authz.Request{Action: authz.Read, Client: x.sender(), Module: path}).Err == nil
	}
	lines, err := g.indexPage(x.r.Context(), res.index, mayRead)
	if err != nil {
		x.fail(err)
		return
	}
	x.writeText(http.StatusOK, lines, noStore)
}

// indexPage returns one page of the index as JSON lines. If an error occurs after it has collected
// a line, it returns the lines so far and no error.
func (g *Gateway) indexPage(ctx context.Context, req *ringmodv1.ModuleIndexRequest, mayRead func(path string) bool) (string, error) {
	var lines strings.Builder
	for more := true; more; more = req.GetSince() != 0 && req.GetLimit() > 0 && ctx.Err() == nil {
		page, err := g.cfg.Index(ctx, req)
		if err != nil && lines.Len() == 0 {
			return "", err
		}
		for _, v := range page.GetVersions() {
			path, version, _ := strings.Cut(v.GetVersion(), "@")
			if !mayRead(path) {
				continue
			}
			line, _ := json.Marshal(struct{ Path, Version, Timestamp string }{path, version, time.UnixMicro(v.GetTime()).UTC().Format(indexFormat)})
			lines.Write(append(line, '\n'))
			req.Limit -= min(1, req.GetLimit())
		}
		req.Since = page.GetNext()
	}
	return lines.String(), nil
}

// parseTime parses an RFC 3339 time. It also accepts a space instead of "T", as 'date --rfc-3339'
// prints, and an unescaped "+", which query decoding turns into a space.
func parseTime(text string) (time.Time, error) {
	if date, clock, ok := strings.Cut(text, " "); ok && len(date) == len(time.DateOnly) {
		text = date + "T" + clock
	}
	return time.Parse(time.RFC3339, strings.ReplaceAll(text, " ", "+"))
}

// indexRequest parses the query of an index request. Its errors are shown to the client.
func indexRequest(query url.Values) (*ringmodv1.ModuleIndexRequest, error) {
	req := &ringmodv1.ModuleIndexRequest{Limit: maxIndexed}
	if text := query.Get("since"); text != "" {
		since, err := parseTime(text)
		if err != nil {
			return nil, fmt.Errorf("invalid since=%q: must be an RFC 3339 time such as %s", text, indexFormat)
		}
		req.Since = max(0, since.UnixMicro())
	}
	if text := query.Get("limit"); text != "" {
		limit, err := strconv.ParseUint(text, 10, 31)
		if err != nil || limit == 0 {
			return nil, fmt.Errorf("invalid limit=%q: must be a number from 1 to %d", text, maxIndexed)
		}
		req.Limit = uint32(min(limit, maxIndexed))
	}
	switch text := query.Get("include"); text {
	case "":
	case "private", "all":
		req.IncludePrivate = true
	default:
		return nil, fmt.Errorf("invalid include=%q: use include=private to include private modules", text)
	}
	return req, nil
}
