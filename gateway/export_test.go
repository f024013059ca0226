package gateway

import (
	"cmp"
	"net/http"
)

// Route describes a row of the route table for tests.
type Route struct{ Path, Pattern, Method, Check, Doc string }

// Routes returns the route table.
func Routes() (all []Route) {
	names := map[check]string{checkPublic: "public", checkOptional: "optional", checkValid: "valid", checkRead: "read", checkEnumerate: "enumerate", checkPublish: "publish", checkSignature: "signature", checkIDToken: "id-token"}
	for _, rt := range routeTable() {
		pattern := rt.path
		if rt.isPrefix() {
			pattern += cmp.Or(rt.rest, "…")
		}
		all = append(all, Route{rt.path, pattern, cmp.Or(rt.method, http.MethodGet), names[rt.check], rt.doc})
	}
	return all
}

// MaxPages is the limit on concurrent requests for web UI pages.
const MaxPages = maxPages
