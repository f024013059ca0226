package outcomes_test

import (
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/outcomes"
)

func TestDoubtfulEventsCountOnlyForSeveralUnrelatedModules(t *testing.T) {
	t.Parallel()
	for modules, want := range map[string]int{
		"a.test a.test/x a.test/x/y a.test/x/y/z": 0,
		"a.test/x a.test/x a.test/y":              0,
		"a.test a.test/x a.test/xy a.test/y":      1,
	} {
		table := outcomes.NewTable()
		for path := range strings.FieldsSeq(modules) {
			table.Of("mirror").Note(outcomes.Event{Kind: outcomes.Errors, Module: path})
		}
		if got := table.Problems(); len(got) != want {
			t.Errorf("%s: got %+v, want %d problems", modules, got, want)
		}
	}
}

func TestWrongContentCountsUntilThatFileIsRightOrAnHourHasPassed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		record := outcomes.NewTable().Of("mirror")
		bad, other := &outcomes.Delivery{Record: record, File: "a"}, &outcomes.Delivery{Record: record, File: "b"}
		refuse := func() { bad.Refuse(&cacheapi.Error{Reason: cacheapi.Mismatch}) }
		for i, step := range []struct {
			do      func()
			suspect bool
		}{
			{refuse, true},
			{record.Responded, true},
			{other.Accept, true},
			{bad.Accept, false},
			{refuse, true},
			{func() { <-time.After(61 * time.Minute) }, false},
		} {
			if step.do(); other.IsSuspect() != step.suspect {
				t.Errorf("step %d: suspect is not %v", i, step.suspect)
			}
		}
	})
}

func TestFullTablesForgetTheirOldestEntries(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		table := outcomes.NewTable()
		for i := range 5000 {
			table.Of(strconv.Itoa(i)).Responded()
			table.Of("mirror").Note(outcomes.Event{Kind: outcomes.WrongContent, Subject: strconv.Itoa(i)})
			<-time.After(time.Millisecond)
		}
		for name, want := range map[string]bool{"0": false, "4999": true} {
			_, hasFile := table.Of("mirror").Problem(outcomes.WrongContent, name)
			if hasHost := !table.Peek(name).Reach().Responded.IsZero(); hasHost != want || hasFile != want {
				t.Errorf("%s: host is known: %v, file is known: %v, want %v", name, hasHost, hasFile, want)
			}
		}
	})
}

func TestFailuresDoNotCountIfTheSourceHasRespondedSinceTheyBegan(t *testing.T) {
	t.Parallel()
	for _, responded := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			record, began := outcomes.NewTable().Of("mirror"), time.Now()
			time.Sleep(time.Second)
			if responded {
				record.Responded()
			}
			isDown := false
			for i := range outcomes.FailureThreshold {
				isDown = record.Failed(strconv.Itoa(i), began, false, &cacheapi.Error{Reason: cacheapi.Broken})
			}
			if isDown == responded {
				t.Errorf("with a later response = %t, the source is down = %t", responded, isDown)
			}
		})
	}
}
