-- Stores the reports of three processes, as if work had ended for some minutes. The tests of the console and the CLI use it.
--
-- In the two live processes, the command type pay has failed 24 of 24 times with the error $1, and browse has failed once
-- in 1,000. The step ship of the saga delivery has timed out once in 4. The view parcels, the job nightly and the appends
-- have had no fault. The stopped process has the command type retired.
INSERT INTO daybook.processes (id, host, pid, build, version, roles, started_at, seen_at, expires_at, stopped, skew, workers)
SELECT 'web/' || pid, 'web', pid, '', '', '{}', now() - interval '1 hour', now(), now() + interval '1 hour', pid = 3, '0', jsonb_agg(jsonb_build_object(
         'kind', 'result', 'name', result ->> 'name',
         'last_error', CASE WHEN cause IS NOT NULL THEN jsonb_build_object('cause', cause, 'error', error, 'at', now()) END,
         'result', result || jsonb_build_object('trouble', CASE cause WHEN 'panic' THEN
                     jsonb_build_object('since', now() - interval '2 minutes', 'failed', result -> 'failed') END)))
  FROM (VALUES (1, '{"kind": "command", "name": "browse", "succeeded": 900, "refused": 99, "failed": 1}'::jsonb, 'handler_error', 'a rare error'),
               (1, '{"kind": "command", "name": "pay", "failed": 10}', 'panic', $1::text),
               (2, '{"kind": "command", "name": "pay", "failed": 14}', 'panic', $1),
               (2, '{"kind": "step", "name": "delivery", "step": "ship", "succeeded": 3, "timed_out": 1}', 'timeout', 'the carrier is slow'),
               (2, '{"kind": "read", "name": "parcels", "succeeded": 5}', NULL, NULL),
               (2, '{"kind": "job", "name": "nightly", "succeeded": 1}', NULL, NULL),
               (2, '{"kind": "store", "name": "append", "succeeded": 900}', NULL, NULL),
               (3, '{"kind": "command", "name": "retired", "failed": 7}', 'panic', 'an old error')) r(pid, result, cause, error)
 GROUP BY pid
