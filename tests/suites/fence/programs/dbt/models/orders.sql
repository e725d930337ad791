{{ config(materialized='table') }}
{% if execute %}
  {% set run = run_query("SELECT nextval('runs')")[0][0] %}
  {% do log('ready', info=true) %}
  {% do run_query('SELECT 1 FROM wait_for_second_run()') %}
{% endif %}
SELECT {{ run }} AS run
