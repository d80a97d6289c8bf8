package ability

import (
	"cmp"
	"log/slog"
	"slices"
	"strings"
	"sync"

	"github.com/daybook-go/daybook/internal/base/safetext"
)

// A [Collector] keeps maxEntries entries of each speed-up, and maxText bytes of each text.
const maxEntries, maxText = 50, 500

// overflow stands for the entries of a speed-up beyond maxEntries.
var overflow = Off{Subject: "others", Reason: Reason{
	Cause:  "there are too many entries to list",
	Remedy: "follow the other remedies, and start again to see the rest",
}}

// Collector gathers the speed-ups that are off in one App or relay, in bounded memory. The zero value is ready, and safe for
// concurrent use.
type Collector struct {
	mu      sync.Mutex
	entries []Off
	counts  map[Speedup]int
	omitted []Speedup
	log     *slog.Logger // nil until Start
}

// Add records a speed-up that is off. It ignores an entry without a reason, and one that it already has. After
// [Collector.Start], it also logs the entry.
func (c *Collector) Add(off Off) {
	if off.IsZero() {
		return
	}
	for _, text := range []*string{&off.Subject, &off.Cause, &off.Remedy} {
		*text = safetext.Truncate(safetext.Printable(*text), maxText)
	}
	c.mu.Lock()
	added := c.insert(off)
	log := c.log
	c.mu.Unlock()
	if log != nil {
		logLines(log, added)
	}
}

// insert returns the entry that it has added, if any.
func (c *Collector) insert(off Off) []Off {
	count := c.counts[off.Speedup]
	if count > maxEntries || slices.Contains(c.omitted, off.Speedup) || slices.Contains(c.entries, off) {
		return nil
	}
	if count == maxEntries {
		off.Subject = overflow.Subject
		off.Reason = overflow.Reason
	}
	if c.counts == nil {
		c.counts = map[Speedup]int{}
	}
	c.counts[off.Speedup]++
	c.entries = append(c.entries, off)
	return []Off{off}
}

// Omit drops the entries, also later ones, of speed-ups that the program could not use anyway. Call it before
// [Collector.Start]. It replaces the list of an earlier call.
func (c *Collector) Omit(speedups ...Speedup) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.omitted = speedups
	c.entries = slices.DeleteFunc(c.entries, func(off Off) bool { return slices.Contains(speedups, off.Speedup) })
}

// Start logs the entries so far, with one line for each speed-up and subject. Calling it again does nothing.
func (c *Collector) Start(log *slog.Logger) {
	var unlogged []Off
	c.mu.Lock()
	if c.log == nil {
		c.log = log
		unlogged = slices.Clone(c.entries)
	}
	c.mu.Unlock()
	logLines(log, unlogged)
}

// Logger returns the log of [Collector.Start]. Before that call, and for a nil Collector, it returns the default logger.
func (c *Collector) Logger() *slog.Logger {
	if c == nil {
		return slog.Default()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return cmp.Or(c.log, slog.Default())
}

// List returns the entries, in the order in which they were added.
func (c *Collector) List() []Off {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.entries)
}

func logLines(log *slog.Logger, entries []Off) {
	for i, first := range entries {
		sameLine := func(o Off) bool { return o.Speedup == first.Speedup && o.Subject == first.Subject }
		if slices.ContainsFunc(entries[:i], sameLine) {
			continue
		}
		var causes, remedies []string
		for _, off := range entries[i:] {
			if sameLine(off) {
				causes = append(causes, off.Cause)
				remedies = append(remedies, off.Remedy)
			}
		}
		attrs := []any{"speedup", string(first.Speedup)}
		if first.Subject != "" {
			attrs = append(attrs, "subject", first.Subject)
		}
		attrs = append(attrs, "cause", strings.Join(slices.Compact(causes), "; "), "remedy", strings.Join(slices.Compact(remedies), "; "))
		log.Info("daybook: a speed-up is off", attrs...)
	}
}
