// Package workday defines a company's busy day as a load on a module proxy: a burst of cold CI jobs,
// an update bot, a repository that hangs, developers and a reader of cached files. The simulator
// runs it in virtual time, and test/bench against real servers.
package workday

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"
)

const (
	// PrivateHost is the host of all private modules.
	PrivateHost = "git.example.com"
	// HangingModule is the module whose source never responds.
	HangingModule = PrivateHost + "/hanging"
	// Version is the only version of each module.
	Version = "v1.0.0"

	publicHost = "example.com"

	jobConcurrency  = 16
	botConcurrency  = 64
	hangingRequests = 70
	developers      = 6 // one alone may miss the node on which the bot's requests pile up
	cachedModules   = 8
	privateOneIn    = 10 // among the dependencies of jobs
)

// Day is the size of a day and the speed of its sources.
type Day struct {
	Jobs         int
	Dependencies int  // of each job; half of them are also those of other jobs
	PublicOnly   bool // jobs have no private dependencies
	Lists        int  // modules that the bot lists: first the public half, then the private one

	Latency  time.Duration // of every response
	ListTime time.Duration // added for a version list
	ZipTime  time.Duration // added for a zip

	ZipSize int // in bytes

	ReadInterval time.Duration // between requests for cached files
}

// Full returns the day at its full size.
func Full() Day {
	return Day{
		Jobs: 200, Dependencies: 24, Lists: 5000, ZipSize: 2 << 10,
		Latency: 50 * time.Millisecond, ListTime: time.Second, ZipTime: 3 * time.Second, ReadInterval: 500 * time.Millisecond,
	}
}

// WithJobs returns d with another number of jobs, and proportionally many lists.
func (d Day) WithJobs(jobs int) Day {
	d.Lists = d.Lists * jobs / d.Jobs
	d.Jobs = jobs
	return d
}

// Modules returns the number of distinct dependencies of all jobs.
func (d Day) Modules() int { return d.Jobs * (d.Dependencies / 2) }

// DependenciesOf returns the module paths that a job needs. Each job contributes its own part of all
// modules, and draws the rest by popularity.
func (d Day) DependenciesOf(job int) []string {
	own := d.Dependencies / 2
	var paths []string
	for i := range own {
		paths = append(paths, d.dependency(job*own+i))
	}
	r := rand.New(rand.NewPCG(1, uint64(job)))
	popular := rand.NewZipf(r, 1.2, 10, uint64(d.Modules()-1))
	for len(paths) < min(d.Dependencies, d.Modules()) {
		if path := d.dependency(int(popular.Uint64())); !slices.Contains(paths, path) {
			paths = append(paths, path)
		}
	}
	r.Shuffle(len(paths), func(i, j int) { paths[i], paths[j] = paths[j], paths[i] })
	return paths
}

func (d Day) dependency(i int) string {
	if !d.PublicOnly && i%privateOneIn == 0 {
		return fmt.Sprintf("%s/dep%d", PrivateHost, i)
	}
	return fmt.Sprintf("%s/dep%d", publicHost, i)
}

func (d Day) listed(i int) string {
	if i >= d.Lists/2 {
		return fmt.Sprintf("%s/listed%d", PrivateHost, i)
	}
	return fmt.Sprintf("%s/listed%d", publicHost, i)
}

func fileOf(path, ext string) string { return path + "/@v/" + Version + ext }
