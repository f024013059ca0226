package version

import "testing"

func TestUntaggedBuildsArePrereleasesOfTheNumber(t *testing.T) {
	t.Parallel()
	const commit = "20260102030405-0123456789ab"
	for recorded, want := range map[string]string{
		"(devel)": number + "-devel", number: number, "v0.0.0-" + commit + "+dirty": number + "-0." + commit + "+dirty",
		"v0.4.1-0." + commit: number + "-0." + commit, "v9.0.1-0." + commit: "v9.0.1-0." + commit,
	} {
		if got := of(recorded); got != want {
			t.Errorf("%s: got %s, want %s", recorded, got, want)
		}
	}
}
