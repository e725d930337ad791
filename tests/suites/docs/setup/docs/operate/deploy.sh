# Prepares the test of docs/operate/deploy.md. The functions are in tests/suites/docs/machine.sh.
add_three_machines
run_servers_in_background
