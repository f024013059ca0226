package admincmd

import (
	"context"
	"fmt"
	"strings"

	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/modules/modname"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// maxShown limits the number of versions that a message lists by name.
const maxShown = 5

// describeMatches describes the cached versions that match n.
func describeMatches(n modname.Name, h *ringmodv1.HeldResponse) string {
	versions := sliceutil.Map(h.GetVersions(), Sanitize)
	if len(versions) == 0 {
		return describeNotCached(n, h)
	}
	count := textfmt.Number(len(versions), "cached version", "cached versions")
	if h.GetMore() {
		count = "more than " + count
	}
	if more := len(versions) - maxShown; more > 0 {
		versions = append(versions[:maxShown], textfmt.Number(more, "other", "others"))
	}
	if len(versions) > 1 || versions[0] != n.String() {
		count += ": " + textfmt.List(versions)
	}
	if len(h.GetUnknown()) > 0 {
		count += "; no information from " + JoinSanitized(h.GetUnknown())
	}
	return fmt.Sprintf("%s matches %s.", n, count)
}

func describeNotCached(n modname.Name, h *ringmodv1.HeldResponse) string {
	if len(h.GetUnknown()) > 0 {
		return fmt.Sprintf("No information about %s from %s; no other node has it cached.", n, JoinSanitized(h.GetUnknown())) + describeSimilar(h.GetNear())
	}
	if n.Version != "" {
		return fmt.Sprintf("%s is not cached.", n) + describeSimilar(h.GetNear())
	}
	return fmt.Sprintf("No version of %s is cached.", n) + describeSimilar(h.GetNear())
}

// describeSimilar returns a sentence listing similar names, with a leading space, or "" if none.
func describeSimilar(near []string) string {
	if len(near) == 0 {
		return ""
	}
	text := " Similar cached entries: " + strings.Join(sliceutil.Map(near, Sanitize), ", ")
	if !strings.HasSuffix(text, "...") {
		text += "."
	}
	return text
}

// cachedVersions queries the cached versions of n.
func (c *Client) cachedVersions(ctx context.Context, n modname.Name) (*ringmodv1.HeldResponse, error) {
	return invoke(ctx, c, ringmodv1.AdminServiceClient.Held, &ringmodv1.HeldRequest{Name: n.String(), Near: true})
}

func versionOf(n modname.Name) *ringmodv1.ModuleVersion {
	return &ringmodv1.ModuleVersion{Path: n.Path, Version: n.Version}
}

// OneModule parses args as exactly one module name, which may span several arguments. usage is the
// command's synopsis, for error messages.
func OneModule(usage string, args []string) (modname.Name, error) {
	names, err := modname.ParseAll(args)
	if err != nil {
		return modname.Name{}, err
	}
	if len(names) > 1 {
		return modname.Name{}, settings.Usagef("got both %s and %s; specify one module: ringmod %s", names[0], names[1], usage)
	}
	return names[0], nil
}
