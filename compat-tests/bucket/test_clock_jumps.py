"""A clock that jumps ahead deletes nothing early in the bucket, which has the only copy of its records."""

from clock_jumps import fake_clock, restart_ahead
from kit import COLD, EARLIEST, Site, same
from nodes import eventually
from stores import Store


def test_the_bucket_keeps_its_records_after_a_jump_of_the_clock(folder: Store) -> None:
    site = Site(folder)
    clock = fake_clock(site)
    with site:
        kept, expires = (site.create(name, COLD) for name in ("kept", "expires"))
        written = kept.fill_cold(2)
        expires.fill_cold(1)
        needed = kept.segments(folder)
        lost_upload = needed[0][:-1] + ("1" if needed[0].endswith("0") else "0")
        content = folder.get(needed[0])

        restart_ahead(site, clock)
        site.alter(expires, "retention.ms=1000")
        eventually("retention and the deletion of objects run", lambda: not expires.segments(folder))
        folder.put(lost_upload, content)
        eventually("the sweep runs", lambda: lost_upload not in kept.segments(folder))

        same((kept.offset(EARLIEST), kept.segments(folder)), (0, needed))
        kept.check(written)
