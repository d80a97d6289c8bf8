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
	// Unaffected are the processes whose transactions are seen to wait neither for a standby nor for a lock.
	Unaffected []int `json:"-"`
}

// commit is a transaction that waits for a standby. Any writing transaction counts if this role may not see its state.
type commit struct {
	ID     string
	lasted time.Duration
}

// replication is the result of standbysSQL.
type replication struct {
	setting      string
	asynchronous bool
	connected    []string // "" for a standby whose name is hidden
	waited       time.Duration
	commits      []commit
	unaffected   []int
}

// lastingCommit is the wait that confirms the absence of a standby.
const lastingCommit = time.Second

// slowCommit is the wait after which a standby that is still connected counts as gone.
const slowCommit = 5 * time.Second

// standbysSQL reads a [replication]. A setting of synchronous_commit for this role or session says
// nothing about the application. Every role sees the names of the standbys, but not their states. A standby
// that is a background worker, as on Neon, has no session and so no name.
const standbysSQL = `
       CASE WHEN pg_is_in_recovery() OR current_setting('max_wal_senders') = '0' THEN '' ELSE current_setting('synchronous_standby_names') END,
       CASE WHEN current_setting('synchronous_standby_names') <> '' THEN EXISTS (
         SELECT FROM pg_settings s WHERE name = 'synchronous_commit' AND setting IN ('off', 'local') AND source IN ('configuration file', 'command line', 'database'))
       ELSE true END,
       ARRAY(SELECT coalesce(a.application_name, '') FROM pg_stat_get_wal_senders() w LEFT JOIN a USING (pid)
              WHERE coalesce(w.state, 'streaming') IN ('streaming', 'stopping')),
       (SELECT coalesce(max(clock_timestamp() - query_start), '0') FROM a WHERE wait_event = 'SyncRep'),
       (SELECT json_agg(json_build_object('id', backend_xid::text)) FROM a
         WHERE backend_xid IS NOT NULL AND (wait_event = 'SyncRep' OR state IS NULL AND datid = ` + hereSQL + `)),
       ARRAY(SELECT pid FROM a WHERE xact_start IS NOT NULL AND wait_event IS DISTINCT FROM 'SyncRep' AND wait_event_type IS DISTINCT FROM 'Lock')`

var (
	standbyCount = regexp.MustCompile(`(?is)^\s*(?:(?:first|any)\s+)?(\d+)\s*\((.*)\)\s*$`)
	standbyName  = regexp.MustCompile(`"(?:[^"]|"")*"|[^\s,"]+`)
)

// judge returns the scene of the standbys. Without sendersKnown, only a slow commit shows that one is missing.
func (r replication) judge(sendersKnown bool) Scene {
	s := findStandbys(r.setting, r.asynchronous, r.connected, r.waited)
	if s == nil || !sendersKnown && r.waited < slowCommit {
		return Scene{}
	}
	s.Unaffected = r.unaffected
	if r.waited >= lastingCommit || slices.ContainsFunc(r.commits, func(c commit) bool { return c.lasted >= lastingCommit }) {
		return Scene{Standbys: s}
	}
	return Scene{Absent: s, commits: r.commits}
}

// findStandbys returns nil unless commits should wait. They are asynchronous if the server's default lets them skip the wait.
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
	return name == "*" || application == "" || strings.EqualFold(name, application)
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
