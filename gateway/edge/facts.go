package edge

import (
	"context"
	"encoding/json"
	"sync"

	"golang.org/x/mod/module"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/licensescan"
	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// moduleFacts is what the nodes have said about the versions of a module. It is stored as JSON.
// The keys of its maps are versions. If a fact is tied to the content, a space and the zip's hash follow.
type moduleFacts struct {
	name string // of the object

	mu       sync.Mutex
	Ages     map[string]policy.Age `json:"ages,omitempty"`
	Licenses map[string][]byte     `json:"licenses,omitempty"` // encoded GetLicensesResponse messages
}

func (c *Cache) factsOf(ctx context.Context, path string) *moduleFacts {
	c.awaitStartup(ctx)
	if f, ok := c.facts.Get(path); ok {
		return f
	}
	f := &moduleFacts{Ages: map[string]policy.Age{}, Licenses: map[string][]byte{}}
	if t, err := target.ForModule(path, target.List); err == nil && c.stateFor(t.String()) != nil {
		f.name = t.String() + factsSuffix
		_ = json.Unmarshal(c.read(ctx, f.name).data, f) // without the object, nothing is known
		if other, ok, _ := c.facts.PeekOrAdd(path, f); ok {
			return other
		}
	}
	return f
}

// saveFacts requires f.mu.
func (c *Cache) saveFacts(f *moduleFacts) {
	if data, err := json.Marshal(f); err == nil && f.name != "" {
		c.queue(&write{state: c.stateFor(f.name), name: f.name, data: data})
	}
}

// contentKey returns the key for the zip that the edge would serve. h1 is its hash if it is in memory.
func (c *Cache) contentKey(ctx context.Context, m module.Version, h1 string) string {
	if t, err := target.ForVersion(m, target.Zip); err == nil && h1 == "" {
		if obj := c.peek(ctx, t.String()); obj != nil {
			h1 = obj.H1
			_ = obj.Body.Close()
		}
	}
	return m.Version + " " + h1
}

// Ages returns a source of ages that saves those of the nodes, and falls back to them.
func (c *Cache) Ages(nodes policy.Ages) policy.Ages { return savedAges{c, nodes} }

type savedAges struct {
	cache *Cache
	nodes policy.Ages
}

func (s savedAges) Ages(ctx context.Context, q policy.AgeQuery) (ages []policy.Age, err error) {
	f := s.cache.factsOf(ctx, q.Path)
	ask := func(ctx context.Context) ([]policy.Age, error) { return s.nodes.Ages(ctx, q) }
	if saved := s.find(ctx, f, q); saved == nil {
		ages, err = ask(ctx)
	} else if ages, err = whileConnected(ctx, s.cache, ask); cacheapi.IsOutage(err) {
		return saved, nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	changed := false
	for i, age := range ages {
		key := q.Versions[i]
		if age.H1 != "" {
			key += " " + age.H1
		}
		old, ok := f.Ages[key]
		differs := !old.Since.Equal(age.Since) || old.Recorded != age.Recorded
		if !ok || (differs && age.Basis != policy.AgeUnknown) {
			f.Ages[key] = age
			f.Ages[q.Versions[i]] = age
			changed = true
		}
	}
	if changed {
		s.cache.saveFacts(f)
	}
	return ages, err
}

// find returns the saved ages for q, or nil if one is missing.
func (s savedAges) find(ctx context.Context, f *moduleFacts, q policy.AgeQuery) (ages []policy.Age) {
	for _, version := range q.Versions {
		age, ok := lookUp(f, f.Ages, version)
		if ok && q.Download && !age.Recorded {
			age, ok = lookUp(f, f.Ages, s.cache.contentKey(ctx, module.Version{Path: q.Path, Version: version}, q.H1))
		}
		if !ok {
			return nil
		}
		ages = append(ages, age)
	}
	return ages
}

func lookUp[T any](f *moduleFacts, facts map[string]T, key string) (T, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	fact, ok := facts[key]
	return fact, ok
}

// LicenseFunc returns the licenses of a version.
type LicenseFunc = func(context.Context, policy.LicenseQuery) (*ringmodv1.GetLicensesResponse, error)

// Licenses is like Ages, but for licenses.
func (c *Cache) Licenses(nodes LicenseFunc) LicenseFunc {
	return func(ctx context.Context, q policy.LicenseQuery) (resp *ringmodv1.GetLicensesResponse, err error) {
		f, ask := c.factsOf(ctx, q.Path), func(ctx context.Context) (*ringmodv1.GetLicensesResponse, error) { return nodes(ctx, q) }
		data, ok := lookUp(f, f.Licenses, q.Version)
		if !ok {
			data, ok = lookUp(f, f.Licenses, c.contentKey(ctx, module.Version{Path: q.Path, Version: q.Version}, q.H1))
		}
		saved := &ringmodv1.GetLicensesResponse{}
		if !ok || proto.Unmarshal(data, saved) != nil {
			resp, err = ask(ctx)
		} else if resp, err = whileConnected(ctx, c, ask); cacheapi.IsOutage(err) {
			return saved, nil
		}
		if err != nil || !licensescan.IsFinal(resp.GetLicenses().GetStatus()) || proto.Equal(resp, saved) {
			return resp, err
		}
		key := q.Version
		if !resp.GetVerified() {
			key += " " + resp.GetH1()
		}
		f.mu.Lock()
		defer f.mu.Unlock()
		f.Licenses[key], _ = proto.Marshal(resp) // it was received as a valid message
		c.saveFacts(f)
		return resp, nil
	}
}
