package admincmd

import (
	"fmt"
	"io"

	"github.com/ringmod/ringmod/internal/modules/modname"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// maxVersions limits the rows of the version table. JSON output includes all versions.
const maxVersions = 20

func printVersions(out io.Writer, path string, r *ringmodv1.ExplainResponse) {
	h := r.GetHeld()
	all := h.GetVersions()
	if len(all) == 0 {
		fmt.Fprintln(out, describeNotCached(modname.Name{Path: path}, &ringmodv1.HeldResponse{Unknown: h.GetUnknown(), Near: r.GetNear()}))
		return
	}
	t := newTable("CACHED VERSION", "FILES", "SIZE", "LAST REQUEST", "NODES")
	for _, v := range all[:min(len(all), maxVersions)] {
		files, size, used := "all", emptyCell, emptyCell
		if !v.GetZip() {
			files = "no zip"
		}
		if v.GetSize() > 0 {
			size = textfmt.Size(v.GetSize())
		} else {
			files = emptyCell
		}
		if v.GetUsedAge() != nil {
			used = Age(v.GetUsedAge()) + " ago"
		}
		t.Row(v.GetVersion(), files, size, used, JoinSanitized(v.GetNodeIds()))
	}
	fmt.Fprintln(out)
	t.Print(out, "")
	if n := len(all) - maxVersions; n > 0 {
		fmt.Fprintf(out, "%s not shown; use --json to list all.\n", textfmt.Number(n, "older version is", "older versions are"))
	}
	if ids := sliceutil.Map(h.GetUnknown(), Sanitize); len(ids) > 0 {
		fmt.Fprintf(out, "Versions cached on %s are unknown (no response).\n", textfmt.List(ids))
	}
	fmt.Fprintf(out, "For details of a version, run 'ringmod explain %s@%s'.\n", path, Sanitize(all[0].GetVersion()))
}
