package clusterkey

import (
	"crypto/rand"
	"fmt"
)

// Step is the stage of a rotation. Members that are at most one step apart can communicate.
type Step int

// Values of Step, in the order in which Set.Rotate cycles through them.
const (
	Settled  Step = iota // there is one generation
	Added                // a new generation is trusted, and the old one is still active
	Switched             // the new generation is active, and the old one is still trusted
)

// Step returns the stage of the rotation that k is at.
func (k *Key) Step() Step {
	switch {
	case len(k.Generations) == 1:
		return Settled
	case k.Active != k.Newest():
		return Added
	default:
		return Switched
	}
}

// Set holds the keys of all roles of a cluster.
type Set map[Role]*Key

// New creates the keys of a new cluster.
func New(cluster string) (Set, error) {
	parts, err := newGeneration(cluster, 1, standardValidity())
	if err != nil {
		return nil, err
	}
	return firstSet(cluster, func(role Role) *Generation { return parts[role] }), nil
}

// NewFromCerts creates keys for a running cluster that uses certificate files. They are at the step
// Added, with those files as the old generation.
func NewFromCerts(cluster string) (Set, error) {
	return firstSet(cluster, func(Role) *Generation { return &Generation{Number: 1} }).Rotate()
}

func firstSet(cluster string, generation func(Role) *Generation) Set {
	var series [seriesLen]byte
	_, _ = rand.Read(series[:]) // documented to never fail
	s := make(Set)
	for _, role := range Roles() {
		g := generation(role)
		s[role] = &Key{Cluster: cluster, Role: role, Series: series, Generations: []*Generation{g}, Active: g}
	}
	return s
}

// Check returns an error unless s has a key for each role, and all are at the same step of the same
// rotation.
func (s Set) Check() error {
	node := s[Node]
	for _, role := range Roles() {
		switch k := s[role]; {
		case k == nil:
			return fmt.Errorf("the %s key is missing", role)
		case k.Role != role:
			return fmt.Errorf("the %s key has been replaced by the %s key", role, k.Role)
		case k.Series != node.Series:
			return fmt.Errorf("the %s key and the node key belong to different clusters", role)
		case k.Step() != node.Step() || !k.Newest().Root.Equal(node.Newest().Root):
			return fmt.Errorf("the %s key and the node key are at different steps of a rotation", role)
		}
	}
	return nil
}

// Rotate returns the keys for the next step. s must have a key for each role.
func (s Set) Rotate() (Set, error) {
	node := s[Node]
	var added map[Role]*Generation
	if node.Step() == Settled {
		var err error
		if added, err = newGeneration(node.Cluster, node.Active.Number+1, standardValidity()); err != nil {
			return nil, err
		}
	}
	next := make(Set)
	for role, current := range s {
		k := *current
		switch current.Step() {
		case Settled:
			k.Generations = []*Generation{k.Active, added[role]}
		case Added:
			k.Active = k.Newest()
		case Switched:
			k.Generations = []*Generation{k.Active}
		}
		next[role] = &k
	}
	return next, nil
}
