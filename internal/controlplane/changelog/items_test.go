package changelog

import (
	"strings"
	"testing"
)

func TestClaimBlockIsListedByItsValue(t *testing.T) {
	t.Parallel()
	items := DiffTokens("", "block claim.oid=object-1\n")
	if len(items) != 1 || items[0].GetType() != "block" || items[0].GetName() != "object-1" {
		t.Errorf("got %v", items)
	}
}

func TestNameThatLooksLikeATokenIsNotRecorded(t *testing.T) {
	t.Parallel()
	items := DiffTokens("ci-JX2wq5bTdcqHmS sha256:00 *\n", "ci-8vR3nLk0Zk3uVq sha256:00 *\n")
	if len(items) != 2 || strings.Contains(items[0].GetName()+items[1].GetName(), "ci-") {
		t.Errorf("got %v", items)
	}
}
