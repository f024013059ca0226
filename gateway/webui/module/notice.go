package module

import (
	"context"
	"errors"
	"io/fs"
	"net/http"

	"github.com/ringmod/ringmod/gateway/webui/refusal"
	"github.com/ringmod/ringmod/gateway/webui/render"
	"github.com/ringmod/ringmod/internal/auth/viewer"
	"github.com/ringmod/ringmod/internal/cacheapi"
)

// notice replaces the content of a tab, and says why.
type notice struct {
	Title, Text, Command string
	status               int // zero means 200
}

func purgedNotice(r *refusal.Refusal) *notice {
	return &notice{status: http.StatusGone, Title: "This version was purged", Text: r.Text}
}

func noZipNotice(v *view) *notice {
	n := &notice{Command: "go mod download " + v.Path + "@" + v.Version}
	const fix = " To see the README, documentation and source, download the version through this proxy."
	switch c := v.Current; {
	case c.GetArchived() && c.GetSize() > 0:
		n.Title, n.Text = "This version is only in the archive", "No node stores its zip, and viewing a page does not restore it."+fix
	case c.GetInUse():
		n.Title, n.Text = "The zip is no longer cached", "It was evicted, or the nodes that store it are down."+fix
	default:
		n.Title, n.Text = "Only metadata is cached", "The go command needs only the go.mod file of most versions, so it does not download their zips."+fix
	}
	return n
}

// failureNotice explains why the content could not be rendered. Only an admin sees the error, which
// may contain node IDs and file names.
func (h *Handler) failureNotice(ctx context.Context, v *view, err error) *notice {
	n := &notice{status: http.StatusServiceUnavailable, Title: "The content is unavailable"}
	switch {
	case cacheapi.ReasonOf(err) == cacheapi.Purged:
		return purgedNotice(refusal.OfPurge(err))
	case errors.Is(err, errNoName):
		return &notice{status: http.StatusNotFound, Title: "Not found in this version", Text: v.Path + "@" + v.Version + " has no " + v.nameKind() + " named " + v.Name + "."}
	case errors.Is(err, errZipTooLarge):
		return &notice{
			Title: "This version is too large to display", Command: "go mod download -json " + v.Path + "@" + v.Version,
			Text: "Its zip has " + formatSize(v.Zip.Size) + ", and the limit is " + formatSize(h.zips.maxFile) + ". Download it to read it locally.",
		}
	case errors.Is(err, render.ErrBusy):
		n.Text = "The gateway is rendering too many pages. Reload the page in a few seconds."
		return n
	case errors.Is(err, errTempFile):
		n.Text = "The gateway cannot write to its temporary directory. The operator can set TMPDIR to a writable directory with free space."
	case errors.Is(err, fs.ErrNotExist):
		return noZipNotice(v)
	default:
		n.Text = "The zip could not be read or rendered. Reload the page to try again."
	}
	if !errors.Is(err, context.Canceled) {
		h.cfg.Logger.WarnContext(ctx, "failed to render a module", "module", v.Path, "version", v.Version, "err", err)
	}
	if viewer.FromContext(ctx).SeesCauses() {
		n.Text += " Cause: " + err.Error()
	}
	return n
}
