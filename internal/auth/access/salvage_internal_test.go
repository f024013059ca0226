package access

import "testing"

func TestInvalidFileKeepsUnchangedIssuersAndAllBlocks(t *testing.T) {
	t.Parallel()
	const (
		signIn = "sign-in oidc:https://id.test client=cli\n"
		people = "dev oidc:https://id.test * group=dev,ops\n"
		jobs   = "ci oidc:https://ci.test * audience=a claim.sub=job\n"
		block  = "block sub=1\n"
	)
	valid, err := parse([]byte(signIn+people+jobs+block), false)
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct{ after, want string }{
		{signIn + people + jobs + block, signIn + people + jobs + block},
		{signIn + people + "block sub=2\n", signIn + people + block + "block sub=2\n"},
		{signIn + "dev oidc:https://id.test * group=dev\n" + jobs, jobs + block},
		{people + jobs, jobs + block},
		{"", block},
	} {
		if got := format(salvage(valid, []byte(tt.after+"mistake\n")).lines); got != tt.want {
			t.Errorf("%q: got %q, want %q", tt.after, got, tt.want)
		}
	}
}
