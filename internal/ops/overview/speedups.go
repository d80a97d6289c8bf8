package overview

import (
	"cmp"
	"maps"
	"slices"

	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/worker/report"
)

// SpeedupOff is a speed-up that is off in live processes, for one cause. It is information, and never a [Problem].
type SpeedupOff struct {
	ability.Off
	// Processes counts the processes that report it. One that serves several shards counts once.
	Processes int `json:"processes"`
	// Shards names the shards on which it is off.
	Shards []string `json:"shards,omitempty"`
}

// speedupsOff joins the equal entries of the live processes of all readings. The result is sorted, and never nil.
func speedupsOff(readings ...Reading) []SpeedupOff {
	type sighting struct {
		ability.Off
		host string
		pid  int
	}
	seen := map[sighting]bool{}
	joined := map[ability.Off]SpeedupOff{}
	for _, r := range readings {
		for _, p := range r.Processes {
			if p.State != report.Alive {
				continue
			}
			for _, off := range p.SpeedupsOff {
				entry := joined[off]
				entry.Off = off
				if s := (sighting{off, p.Host, p.PID}); !seen[s] {
					seen[s] = true
					entry.Processes++
				}
				if r.Shard != "" && !slices.Contains(entry.Shards, r.Shard) {
					entry.Shards = append(entry.Shards, r.Shard)
				}
				joined[off] = entry
			}
		}
	}
	all := slices.AppendSeq([]SpeedupOff{}, maps.Values(joined))
	slices.SortFunc(all, func(a, b SpeedupOff) int {
		return cmp.Or(cmp.Compare(a.Speedup, b.Speedup), cmp.Compare(a.Subject, b.Subject), cmp.Compare(a.Cause, b.Cause), cmp.Compare(a.Remedy, b.Remedy))
	})
	return all
}
