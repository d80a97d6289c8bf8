-- Makes the statistics of a completed erasure due again, because an OnForget that was deployed later has cleaned rows.
CREATE OR REPLACE FUNCTION {schema}.repeat_statistics(p_subject text)
 RETURNS void
 LANGUAGE sql
AS $function$
  UPDATE {schema}.erasures SET statistics_due = NULL, outside = {schema}.with_clean_indexes(outside, projections)
   WHERE subject = p_subject AND completed_at IS NOT NULL AND statistics_due IS NOT NULL
$function$;
