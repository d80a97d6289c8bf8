-- A saga stores an event that may have overtaken the start event of its instance as an input of run 0. Its input number is
-- its position in the log. Older programs never read run 0.
--
-- Serves programs from version 4 on.

CREATE INDEX saga_inputs_early ON {schema}.saga_inputs (saga, input) WHERE run = 0;
