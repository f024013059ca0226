package sim

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/cmd/ringmod/daemon/config"
	"github.com/ringmod/ringmod/internal/sliceutil"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// changesAt returns a node's changes as "KIND SUBJECT", and whether it knows them to be incomplete.
func (w *settingsWorld) changesAt(at *machine, local bool, kinds ...string) (list string, partial bool) {
	w.t.Helper()
	r, err := ringmodv1.NewChangeServiceClient(w.conn(at)).ListChanges(w.t.Context(), &ringmodv1.ListChangesRequest{Local: local, Kinds: kinds})
	w.must(err)
	names := sliceutil.Map(r.GetChanges(), func(c *ringmodv1.Change) string { return c.GetKind() + " " + c.GetSubject() })
	slices.Sort(names)
	return strings.Join(names, ", "), r.GetCoverage().GetPartial()
}

func (w *settingsWorld) wantChanges(want string, kinds ...string) {
	w.t.Helper()
	for _, m := range w.members(ring.Node) {
		if got, _ := w.changesAt(m, true, kinds...); got != want {
			w.t.Fatalf("%s has %q, want %q", m.id, got, want)
		}
	}
}

// purgeBriefly leaves a purge that only the list of changes remembers.
func (w *settingsWorld) purgeBriefly(at *machine, path string) {
	for _, lift := range []bool{false, true} {
		subject := &ringmodv1.PurgeRequest_Module{Module: &ringmodv1.ModuleVersion{Path: path}}
		_, err := ringmodv1.NewAdminServiceClient(w.conn(at)).Purge(w.t.Context(), &ringmodv1.PurgeRequest{Subject: subject, Lift: lift})
		w.must(err)
	}
}

func TestSeedsKeepEveryAcknowledgedChange(t *testing.T) {
	t.Parallel()
	eachSeed(t, 2, func(t *testing.T, seed uint64) {
		t.Helper()
		runSettingsWorld(t, seed, func(w *settingsWorld) {
			const want = "lift a.test, lift b.test, purge a.test, purge b.test"
			w.isolate(append(w.nodes("r1"), w.machines["g1"])...)
			near, far := w.anyOf(w.nodes("r1")), w.anyOf(w.nodes("r2"))
			w.purgeBriefly(near, "a.test")
			w.purgeBriefly(far, "b.test")
			w.kill(far)
			w.wipe(far)
			if _, partial := w.changesAt(near, false); !partial {
				w.t.Error("one side of a partition claims to have all changes")
			}
			w.reconnect()
			w.wantChanges(want, "purge", "lift")

			before, partial := w.changesAt(near, false)
			if partial {
				w.t.Error("the list of a healthy cluster is partial")
			}
			for _, m := range w.nodes("") {
				w.crash(m)
			}
			w.reconnect()
			w.wantChanges(before)

			parts := w.backup(near)
			for _, m := range w.nodes("") {
				w.kill(m)
				w.wipe(m)
			}
			w.reconnect()
			w.restoreTwice(far, parts)
			w.wantChanges(want+", restore cluster "+parts[0].GetHeader().GetCluster(), "purge", "lift", "restore")
			w.settle()
		})
	})
}

func TestJoinsAndAutomaticRemovalsAreListedOnce(t *testing.T) {
	t.Parallel()
	runSettingsWorld(t, 1, func(w *settingsWorld) {
		w.wantChanges("join n1, join n2, join n3, join n4", "join")
		added := w.addMember("r1", ring.Node)
		w.repair()
		w.kill(added)
		time.Sleep(15 * time.Minute)
		w.reconnect()
		w.wantChanges("forget n5, join n1, join n2, join n3, join n4, join n5, join n5", "join", "drain", "forget")
		w.kill(added)
		w.wipe(added)
		w.reconnect()
		w.wantChanges("join n1, join n2, join n3, join n4, join n5, join n5", "join")
		w.wantChanges("lost-disk n5", "lost-disk")
	})
}

func TestOnlyAnEmptiedDiskOfAnUndrainedNodeIsListedAsLost(t *testing.T) {
	t.Parallel()
	drain := func(w *settingsWorld, m *machine) {
		stream, err := w.admin(w.machines["n2"]).Drain(w.t.Context(), &ringmodv1.DrainRequest{NodeId: m.id})
		for err == nil {
			_, err = stream.Recv()
		}
		time.Sleep(time.Minute)
		w.kill(m)
	}
	for name, tt := range map[string]struct {
		stop func(*settingsWorld, *machine)
		want string // besides the first joins
	}{
		"restart": {func(w *settingsWorld, m *machine) { w.kill(m) }, ""},
		"emptied": {func(w *settingsWorld, m *machine) {
			w.kill(m)
			w.wipe(m)
		}, ", lost-disk n5"},
		"emptied after its removal": {func(w *settingsWorld, m *machine) {
			w.kill(m)
			w.wipe(m)
			time.Sleep(15 * time.Minute)
		}, ", lost-disk n5"},
		"emptied after a drain": {func(w *settingsWorld, m *machine) {
			drain(w, m)
			w.wipe(m)
		}, ", join n5"},
		"emptied after a drain that a node has missed": {func(w *settingsWorld, m *machine) {
			w.kill(w.machines["n1"])
			drain(w, m)
			w.wipe(m)
			w.restart(m)
			time.Sleep(time.Minute)
		}, ", join n5"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			runSettingsWorld(t, 1, func(w *settingsWorld) {
				added := w.addMember("r2", ring.Node)
				w.repair()
				tt.stop(w, added)
				w.reconnect()
				w.wantChanges("join n1, join n2, join n3, join n4, join n5"+tt.want, "join", "lost-disk")
			})
		})
	}
}

// runRollout runs steps in a cluster whose gateways have their own token files and rules:
//
//   - "g1=old" starts a gateway with the files "old".
//   - "g1/x=old" starts g1 under the ID g1x, like a gateway without --node-id.
//   - "-g1" stops a gateway.
//
// want is the gateways that get an entry for each of their files.
func runRollout(t *testing.T, steps, want string) {
	t.Helper()
	runStatusWorld(t, 1, func(w *statusWorld) {
		write := func(name, text string) string {
			path := filepath.Join(w.dir, name)
			w.must(os.WriteFile(path, []byte(text), 0o600))
			return path
		}
		ids, files := map[*machine]string{}, map[*machine]string{}
		w.options = func(m *machine, o *config.Options) {
			if name := files[m]; name != "" {
				o.NodeID = ids[m]
				o.AuthFile = write(m.id+".tokens", name+" "+secretOf(name)+" *\n")
				o.RulesFile = write(m.id+".yaml", "rules: [{modules: "+name+".test, deny: Unmaintained.}]\n")
			}
		}
		first := w.addMember("r1", ring.Node)
		w.addMember("r2", ring.Node)
		w.repair()
		for step := range strings.FieldsSeq(steps) {
			if name, isStop := strings.CutPrefix(step, "-"); isStop {
				w.stopAndWait(w.machines[name])
				continue
			}
			gateway, file, _ := strings.Cut(step, "=")
			name, suffix, _ := strings.Cut(gateway, "/")
			if w.machines[name] == nil {
				w.setKey(w.add(name, "r1", "", ring.Gateway), false)
			}
			m := w.machines[name]
			ids[m] = name + suffix
			files[m] = file
			w.restart(m)
			time.Sleep(30 * time.Second)
		}
		var entries []string
		for id := range strings.FieldsSeq(want) {
			entries = append(entries, "file "+id+" --auth-file", "file "+id+" --rules")
		}
		slices.Sort(entries)
		got, _ := (&settingsWorld{statusWorld: w}).changesAt(first, false, "file")
		if want := strings.Join(entries, ", "); got != want {
			w.t.Errorf("got  %s\nwant %s", got, want)
		}
	})
}

func TestReturnToAnEarlierFileIsRecorded(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct{ steps, want string }{
		"replaced gateways":     {"g1=old -g1 g2=new -g2 g3=old", "g1 g2 g3"},
		"overlapping rollouts":  {"g1=old g2=new -g1 g3=old -g2 g4=new", "g1 g2 g3 g4"},
		"several gateways":      {"g1=old g2=old g3=new -g1 g4=new -g2 g5=old -g3 g6=old", "g1 g3 g5"},
		"restarts with new IDs": {"g1=old g2=new -g1 g1/a=new -g1 g1/b=old", "g1 g2 g1b"},
		"edit while stopped":    {"g1=old -g1 g1=new -g1 g1=old", "g1 g1 g1"},
		"earlier gateway":       {"g1=old -g1 g2=new -g2 g1=old", "g1 g2 g1"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			runRollout(t, tt.steps, tt.want)
		})
	}
}

func TestStartWithAFileThatIsInUseIsNotRecorded(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct{ steps, want string }{
		"restarts and additions":     {"g1=old -g1 g1=old g2=old -g1 -g2 g3=old", "g1"},
		"additions during a rollout": {"g1=old g2=new g3=old g4=new -g1 g5=old -g3 g6=old", "g1 g2"},
		"last gateway of a rollout":  {"g1=old g2=old -g1 g1=new -g2 g2=old", "g1 g1"},
		"lasting difference":         {"g1=lab g2=main -g1 g1=lab -g2 g2=main -g1 g1/a=lab -g1 g1/b=lab", "g1 g2"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			runRollout(t, tt.steps, tt.want)
		})
	}
}
