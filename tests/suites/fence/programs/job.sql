SELECT nextval('runs') AS run \gset
\echo ready
SELECT wait_for_second_run();
UPDATE orders SET run = :run;
