package boundary

import (
	"context"
	"strconv"

	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/tagging"
)

// openSchool returns an App whose log has eventsPerCourse subscriptions for each course, spread evenly over the log.
func (c *contest) openSchool(ctx context.Context, schema string, courses int) (*school, error) {
	s, err := c.openApp(ctx, schema, true)
	if err != nil {
		return nil, err
	}
	var event eventstore.EventData
	var data, courseKeys, studentKeys [][]byte
	for course := range courses {
		name := strconv.Itoa(course)
		if event, err = enrolments.Catalog().Encode(subscribed{name, name}); err != nil {
			return nil, err
		}
		data, courseKeys, studentKeys = append(data, event.Data), append(courseKeys, s.key("course", name)), append(studentKeys, s.key("student", name))
	}
	if _, err := s.reserve(ctx, courses); err != nil {
		return nil, err
	}
	var passes errgroup.Group
	passes.SetLimit(2)
	for pass := range eventsPerCourse {
		passes.Go(func() error {
			return s.exec(ctx, seedTaggedSQL, pass*courses, s.partitions, event.Type, event.ContentType, data, courseKeys, studentKeys)
		})
	}
	if err := passes.Wait(); err != nil {
		return nil, err
	}
	return s, s.exec(ctx, vacuumSQL)
}

func (s *school) key(name, value string) []byte {
	return s.tags.Hash(tagging.Key{Name: name, Value: value})
}

// seedRosters gives each course a stream of eventsPerCourse events without tags, spread like its subscriptions.
func (s *school) seedRosters(ctx context.Context, courses int) error {
	event, err := rosters.Catalog().Encode(listed{"1234", "1234"})
	if err != nil {
		return err
	}
	after, err := s.reserve(ctx, courses)
	if err != nil {
		return err
	}
	if err := s.exec(ctx, seedRostersSQL, after, s.partitions, event.Type, event.ContentType, event.Data, courses, eventsPerCourse); err != nil {
		return err
	}
	return s.exec(ctx, vacuumSQL)
}

// reserve advances the log's sequence past the events of courses, and returns its earlier value.
func (s *school) reserve(ctx context.Context, courses int) (after int64, _ error) {
	after = s.seeded
	s.seeded += int64(courses) * eventsPerCourse
	return after, s.exec(ctx, `SELECT setval('{schema}.log_position', $1)`, s.seeded)
}

const vacuumSQL = `VACUUM ANALYZE {schema}.events, {schema}.streams, {schema}.event_tags`

// seedTaggedSQL writes one event for each course after position $1, each in its own stream. Like any writer, it
// declares the tags that it stores.
const seedTaggedSQL = `
WITH r AS MATERIALIZED (
  SELECT u.*, $1::bigint + n AS position, 'enrolment-seed' || $1::bigint + n AS stream,
         {schema}.partition_of('enrolment-seed' || $1::bigint + n, $2) AS partition
    FROM unnest($5::bytea[], $6::bytea[], $7::bytea[]) WITH ORDINALITY AS u(data, course, student, n),
         set_config('daybook.tagged', format(E'\ncourse %1$s\n\nstudent %1$s\n', $3::text), true)),
heads AS (
  INSERT INTO {schema}.streams (stream_id, version, partition, floor_position) SELECT stream, 1, partition, position - 1 FROM r),
tags AS (
  INSERT INTO {schema}.event_tags (position, key, kind, name, value, subject, stream_id, types)
  SELECT position, t.key, 'tag', t.name, n - 1, '', stream, ARRAY[$3::text]
    FROM r, LATERAL (VALUES (course, 'course'), (student, 'student')) t(key, name))
INSERT INTO {schema}.events (position, version, id, partition, stream_id, type, content_type, data)
SELECT position, 1, encode(int8send(0) || int8send(position), 'hex')::uuid, partition, stream, $3::text, $4, data FROM r`

// seedRostersSQL writes $6 streams of $7 events after position $1.
const seedRostersSQL = `
WITH heads AS (
  INSERT INTO {schema}.streams (stream_id, version, partition, floor_position)
  SELECT 'roster-' || n, $7::int, {schema}.partition_of('roster-' || n, $2), $1::bigint + n FROM generate_series(0, $6::int - 1) n
  RETURNING stream_id, partition, floor_position)
INSERT INTO {schema}.events (position, version, id, partition, stream_id, type, content_type, data)
SELECT floor_position + 1 + (v - 1) * $6::int, v, gen_random_uuid(), partition, stream_id, $3, $4, $5
  FROM heads, generate_series(1, $7::int) v ORDER BY 1`
