import * as fc from "fast-check";
import { expect, test } from "vitest";
import { TokenBucket } from "./token-bucket.ts";

test("TokenBucket closes after one second's budget is used, and reopens as it refills", () => {
  const bucket = new TokenBucket(1000);
  expect(bucket.isOpen(0)).toBe(true);
  bucket.take(1000);
  expect(bucket.isOpen(0)).toBe(false);
  expect(bucket.opensAtMs()).toBe(1);
  expect(bucket.isOpen(1)).toBe(true);
});

test("an idle bucket accumulates at most one second's budget", () => {
  const bucket = new TokenBucket(1000);
  bucket.isOpen(0);
  bucket.isOpen(1_000_000);
  bucket.take(1000);
  expect(bucket.isOpen(1_000_000)).toBe(false);
});

test("TokenBucket allows borrowing tokens until one second's budget is owed", () => {
  const bucket = new TokenBucket(1000);
  bucket.isOpen(0);
  bucket.take(1999);
  expect([bucket.isOpen(0), bucket.isOpenForBorrowing(0)]).toEqual([false, true]);
  bucket.take(1);
  expect(bucket.isOpenForBorrowing(0)).toBe(false);
  expect(bucket.opensForBorrowingAtMs()).toBe(1);
});

test("property: the bucket is open at the times that opensAtMs and opensForBorrowingAtMs return", async () => {
  await fc.assert(
    fc.property(
      fc.integer({ min: 1, max: 1e8 }),
      fc.array(fc.tuple(fc.nat({ max: 5000 }), fc.nat({ max: 1e7 })), { minLength: 1 }),
      (bytesPerSecond, takings) => {
        const bucket = new TokenBucket(bytesPerSecond);
        let now = 0;
        for (const [waitMs, bytes] of takings) {
          now += waitMs;
          bucket.isOpen(now);
          bucket.take(bytes);
        }
        expect(bucket.isOpenForBorrowing(Math.max(now, bucket.opensForBorrowingAtMs()))).toBe(true);
        expect(bucket.isOpen(Math.max(now, bucket.opensAtMs()))).toBe(true);
      },
    ),
  );
});
