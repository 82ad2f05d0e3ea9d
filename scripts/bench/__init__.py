"""Compares Ottla and Apache Kafka on one machine, in turn, with the same load and the same guarantees. Run `python3 -m bench` with scripts/ in Python's path.

`workloads` says what is measured, and `runner` in which order. `contenders` starts the brokers. `clients` has the loads of the main table, and
`meter` measures them. `generator` and `kafka_tools` create the other loads. `figures`, `main_table` and `goals` compute the results.
`table`, `markdown` and `page` show them. `features` has the measurements of single features.

This program must never end a process that it did not start, and never show a figure that it did not measure.
"""
