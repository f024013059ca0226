package audit_test

import "testing"

func TestRepositoryChangeIsReportedUntilItIsReverted(t *testing.T) {
	t.Parallel()
	w := newFakeEnv(t)
	a := w.auditor()
	for _, step := range []struct{ before, now, want string }{
		{"https://one", "https://two", "list https://one>https://two"},
		{"https://two", "https://three", "list https://one>https://three"},
		{"https://three", "https://one", "list https://one>https://three closed"},
		{"https://one", "https://two", "list https://one>https://two"},
		{"https://two", "", "list https://one>"},
		{"https://two", "https://one", "list https://one> closed"},
		{"https://one", "https://one", "list https://one> closed"},
		{"https://one", "http://one", "list https://one> closed"},
		{"http://one", "https://two", "list http://one>https://two"},
		{"https://two", "https://one", "list http://one>https://two closed"},
	} {
		a.Leads(t.Context(), "example.com/m", step.before, step.now)
		w.wantFindings(a, step.now, step.want)
	}
}
