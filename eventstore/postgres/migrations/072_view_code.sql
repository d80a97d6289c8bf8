-- The rows of a view come from one code.
--
-- Serves programs from version 71 on.

ALTER TABLE {schema}.projection_versions
  ADD compatible_with integer NOT NULL DEFAULT 0,  -- the earlier version whose columns mean the same; -1: none; 0: not declared
  ADD loses_details   boolean NOT NULL DEFAULT false,  -- a row lacks a detail of its aggregate's state, so workers read the streams
  ADD corrected_by    text NOT NULL DEFAULT '';  -- the executable whose audit last started a rebuild
