package service

import (
	"cmp"
	"slices"
	"testing"
	"time"
)

func TestPlanHasTheExactMixAndFollowsItsSeed(t *testing.T) {
	traffic := Traffic{Commands: 300, Duration: 6 * time.Second, Seed: 1}
	var r requests
	arrivals := traffic.plan(&r, Full.features())
	if got, want := r.made(), (Totals{Postings: 240, SignUps: 30, Orders: 30}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if reads := slices.DeleteFunc(slices.Clone(arrivals), func(a arrival) bool { return !a.read }); len(reads) != 60 {
		t.Errorf("got %d reads, want 60", len(reads))
	}
	if !slices.IsSortedFunc(arrivals, func(a, b arrival) int { return cmp.Compare(a.after, b.after) }) {
		t.Error("the arrivals are out of order")
	}
	if !slices.Equal(arrivals, traffic.plan(&requests{}, Full.features())) {
		t.Error("the same seed gave other arrivals")
	}
	traffic.Seed++
	if slices.Equal(arrivals, traffic.plan(&requests{}, Full.features())) {
		t.Error("another seed gave the same arrivals")
	}
}
