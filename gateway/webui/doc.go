// Package webui groups the pages of a gateway's web UI and the code that renders them. Package gateway routes
// and limits their requests, and the nodes run their queries; see internal/catalog.
package webui
