package eventlog

import (
	"reflect"
	"testing"
)

func TestOutline(t *testing.T) {
	span := func(first, last int64) Extent { return Extent{First: first, Last: last} }
	for name, c := range map[string]struct {
		appends, commits []Extent
		want             Outline
	}{
		"no commit": {
			appends: []Extent{span(1, 2), span(3, 6), span(4, 8)},
			want:    Outline{Appends: Extents{span(1, 2), span(3, 8)}},
		},
		"a commit takes in the appends that cross it": {
			appends: []Extent{span(1, 2), span(3, 5), span(7, 7), span(9, 10)},
			commits: []Extent{span(4, 7)},
			want:    Outline{Commits: Extents{span(3, 7)}, Appends: Extents{span(1, 2), span(3, 5), span(9, 10)}, Joined: Extents{span(4, 7)}},
		},
		"a commit begins at the end of another": {
			commits: []Extent{span(3, 6), span(1, 3), span(7, 8)},
			want:    Outline{Commits: Extents{span(1, 6), span(7, 8)}, Joined: Extents{span(1, 6), span(7, 8)}},
		},
		"a commit lies within another's append": {
			appends: []Extent{span(1, 9), span(3, 4), span(5, 6)},
			commits: []Extent{span(3, 6)},
			want:    Outline{Commits: Extents{}, Appends: Extents{span(1, 9)}, Joined: Extents{span(3, 6)}},
		},
	} {
		if got := NewOutline(c.appends, c.commits); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}

func TestOutlineKeepsAWideCommitWhole(t *testing.T) {
	commit := Extent{First: 1, Last: 1 + MaxExtent}
	if e, splits := NewOutline([]Extent{{First: 5, Last: 9}}, []Extent{commit}).SplitAt(9); !splits || e != commit {
		t.Errorf("got %+v, %t, want %+v", e, splits, commit)
	}
}
