package blocking

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Standbys describes the synchronous standbys while commits wait for them.
type Standbys struct {
	// Names is the setting synchronous_standby_names.
	Names     string `json:"names"`
	Required  int    `json:"required"`
	Connected int    `json:"connected"`
	// Waited is the longest wait of a commit that this role may see, or 0.
	Waited time.Duration `json:"waited_ns,omitempty"`
}

// slowCommit is the wait after which a standby that is still connected counts as gone.
const slowCommit = 5 * time.Second

// standbysSQL reads the arguments of [findStandbys]. A setting of synchronous_commit for this role or session says
// nothing about the application. Every role sees the names of the standbys, but not their states.
const standbysSQL = `
       CASE WHEN pg_is_in_recovery() OR current_setting('max_wal_senders') = '0' THEN '' ELSE current_setting('synchronous_standby_names') END,
       CASE WHEN current_setting('synchronous_standby_names') <> '' THEN EXISTS (
         SELECT FROM pg_settings WHERE name = 'synchronous_commit' AND setting IN ('off', 'local') AND source IN ('configuration file', 'command line', 'database'))
       ELSE true END,
       ARRAY(SELECT a.application_name FROM pg_stat_get_wal_senders() w JOIN a USING (pid) WHERE coalesce(w.state, 'streaming') IN ('streaming', 'stopping')),
       (SELECT coalesce(max(clock_timestamp() - query_start), '0') FROM a WHERE wait_event = 'SyncRep')`

var (
	standbyCount = regexp.MustCompile(`(?is)^\s*(?:(?:first|any)\s+)?(\d+)\s*\((.*)\)\s*$`)
	standbyName  = regexp.MustCompile(`"(?:[^"]|"")*"|[^\s,"]+`)
)

// findStandbys returns nil unless commits wait. They are asynchronous if the server's default lets them skip the wait.
func findStandbys(setting string, asynchronous bool, connected []string, waited time.Duration) *Standbys {
	s := &Standbys{Names: setting, Required: 1, Waited: waited}
	if match := standbyCount.FindStringSubmatch(setting); match != nil {
		s.Required, _ = strconv.Atoi(match[1]) // the server has checked it
		setting = match[2]
	}
	names := standbyName.FindAllString(setting, -1)
	for _, application := range connected {
		if slices.ContainsFunc(names, func(name string) bool { return matchesStandby(name, application) }) {
			s.Connected++
		}
	}
	missing := s.Connected < s.Required && (!asynchronous || waited > 0)
	if len(names) == 0 || !missing && waited < slowCommit {
		return nil
	}
	return s
}

func matchesStandby(name, application string) bool {
	if strings.HasPrefix(name, `"`) {
		name = strings.ReplaceAll(name[1:len(name)-1], `""`, `"`)
	}
	return name == "*" || strings.EqualFold(name, application)
}

// Summary says in one sentence why commits wait.
func (s *Standbys) Summary() string {
	if s.Connected >= s.Required {
		return fmt.Sprintf("Commits wait for a standby: it is connected, but has not confirmed one for %s.", s.Waited.Round(time.Second))
	}
	return fmt.Sprintf("Commits wait for a standby: synchronous_standby_names (%s) requires %d, and the server has %d.", s.Names, s.Required, s.Connected)
}

// Remedy says how to let the commits continue.
func (s *Standbys) Remedy() string {
	return "Start the standby, or repair its connection. To continue without it, clear synchronous_standby_names and run `SELECT pg_reload_conf()`: " +
		"a failover can then lose commits."
}
