package operate

import (
	"fmt"
	"io"

	"github.com/ringmod/ringmod/internal/modules/modname"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// maxVersions is how many versions of a module people are shown; --json has all.
const maxVersions = 20

// printVersions shows which versions of a module are held, the newest first. A member
// of an older version does not tell.
func printVersions(out io.Writer, path string, r *ringmodv1.ExplainResponse) {
	h := r.GetHeld()
	all := h.GetVersions()
	switch {
	case h == nil:
		fmt.Fprintln(out, "Which versions are held is not known: the member that was asked is of an older version.")
		return
	case len(all) == 0:
		fmt.Fprintln(out, notHeld(modname.Name{Path: path}, &ringmodv1.HeldResponse{Unknown: h.GetUnknown(), Near: r.GetNear()}))
		return
	}
	t := newTable("HELD VERSION", "FILES", "SIZE", "LAST REQUEST", "NODES")
	for _, v := range all[:min(len(all), maxVersions)] {
		files, size, used := "all", none, none
		if !v.GetZip() {
			files = "no zip"
		}
		if v.GetSize() > 0 {
			size = Size(v.GetSize())
		} else {
			files = none
		}
		if v.GetUsedAge() != nil {
			used = age(v.GetUsedAge()) + " ago"
		}
		t.Row(v.GetVersion(), files, size, used, listed(wordsOf(v.GetNodeIds())))
	}
	fmt.Fprintln(out)
	t.Print(out, "")
	if n := len(all) - maxVersions; n > 0 {
		fmt.Fprintf(out, "%s held, too; --json lists all.\n", Number(n, "older version is", "older versions are"))
	}
	if h.GetMore() {
		fmt.Fprintln(out, "There are others that a node of an older version does not name.")
	}
	if ids := wordsOf(h.GetUnknown()); len(ids) > 0 {
		fmt.Fprintf(out, "What %s may hold is not known: no answer, or an older version.\n", listed(ids))
	}
	fmt.Fprintf(out, "'ringmod explain %s@%s' tells more of one version.\n", path, Words(all[0].GetVersion()))
}
