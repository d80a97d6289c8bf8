-- Stores the reports of four processes whose speed-ups are off. The tests of the console and the CLI use it.
--
-- Two live processes lack the cache of the subject $1. A stopped and a lost process lack local steps.
INSERT INTO daybook.processes (id, host, pid, build, version, roles, started_at, seen_at, expires_at, stopped, skew, workers)
SELECT 'web/' || pid, 'web', pid, '', '', '{api}', now() - interval '2 hours', now(), now() + lasts, pid = 3, '0',
       jsonb_build_array(jsonb_build_object('kind', 'append', 'state', 'running', 'format', 2, 'speedups_off', jsonb_build_array(
         jsonb_build_object('speedup', speedup, 'subject', $1::text, 'cause', 'it holds ' || $1, 'remedy', 'remove ' || $1))))
  FROM (VALUES (1, 'cache', interval '1 hour'), (2, 'cache', '1 hour'), (3, 'local steps', '0'), (4, 'local steps', '-1 hour')) p(pid, speedup, lasts)
