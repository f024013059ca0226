package upstream_test

import (
	"testing"

	"github.com/ringmod/ringmod/internal/source/egress"
	"github.com/ringmod/ringmod/internal/source/upstream"
)

func TestSourceOfClassifiesAModulesUpstreamAsPublicPrivateOrVCS(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		list, privateList, path string
		want                    egress.Source
	}{
		{"https://a.example,direct", "", "example.com/m", egress.Public},
		{"off", "", "example.com/m", egress.Public},
		{"direct", "", "example.com/m", "vcs/example.com"},
		{"https://a.example", "", "corp.example/m", "vcs/corp.example"},
		{"https://a.example", "https://b.example", "corp.example/m", egress.Private},
	} {
		c := client(t, upstream.Config{List: test.list, PrivateList: test.privateList, Private: "corp.example"})
		if got := c.SourceOf(test.path); got != test.want {
			t.Errorf("%+v: got %q", test, got)
		}
	}
}
