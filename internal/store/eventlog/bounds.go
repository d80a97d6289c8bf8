package eventlog

import (
	"fmt"
	"regexp"
	"slices"
	"sync"
	"sync/atomic"
)

// nearPartitions is the number of table partitions, up to the current one, whose start can be a bound. It limits the
// variants of a statement that are in use, and the locks of each.
const nearPartitions = 16

var boundPlaceholder = regexp.MustCompile(`/\*bound ([a-z_.]+)\*/`)

// Bound returns sql with each placeholder /*bound COLUMN*/ replaced by "AND COLUMN >= start".
//
// A cached plan locks every table partition that the statement's text does not rule out, whatever its arguments are.
// The literal rules out those before start. The placeholder is a comment, so a statement is also valid without a bound.
func Bound(sql string, start int64) string {
	if start <= 1 {
		return sql
	}
	return boundPlaceholder.ReplaceAllString(sql, fmt.Sprint("AND $1 >= ", start))
}

// Bounds chooses the start for [Bound] from a store's table partitions. An outdated list only gives lower bounds. The
// zero value gives none. It is safe for concurrent use.
type Bounds struct{ list atomic.Pointer[boundList] }

type boundList struct {
	starts  []int64
	current int      // the index of the table partition that appends were writing to
	texts   sync.Map // the result of Bound, by variant
}

type variant struct {
	sql   string
	start int64
}

// Update sets the first position of each table partition, in ascending order, and the last position drawn.
func (b *Bounds) Update(starts []int64, drawn int64) {
	l := &boundList{starts: starts}
	l.current = l.indexOf(drawn)
	b.list.Store(l)
}

// Near reports whether few table partitions lie between a position and the end of the log.
func (b *Bounds) Near(position int64) bool {
	l := b.list.Load()
	return l == nil || l.near(l.indexOf(position))
}

// From returns sql with a bound at or below lowest. The bound cannot change the result of a statement whose arguments
// already exclude the positions below lowest. A position that is not [Bounds.Near] gives no bound.
func (b *Bounds) From(sql string, lowest int64) string {
	l := b.list.Load()
	if l == nil {
		return sql
	}
	return l.text(sql, l.indexOf(lowest))
}

// Current returns sql with a bound below the positions that appends are expected to draw. A restore can set the sequence
// back, so the statement or its caller must deal with rows below the bound.
func (b *Bounds) Current(sql string) string {
	l := b.list.Load()
	if l == nil {
		return sql
	}
	return l.text(sql, l.current)
}

func (l *boundList) indexOf(position int64) int {
	i, isStart := slices.BinarySearch(l.starts, position)
	if isStart {
		return i
	}
	return max(i-1, 0)
}

func (l *boundList) near(i int) bool { return l.current-i < nearPartitions }

func (l *boundList) text(sql string, i int) string {
	if i == 0 || !l.near(i) {
		return sql
	}
	key := variant{sql, l.starts[i]}
	text, ok := l.texts.Load(key)
	if !ok {
		text = Bound(sql, key.start)
		l.texts.Store(key, text)
	}
	return text.(string)
}
