//! The files of Google and Confluent that clients import without registering them. They never change incompatibly, so only
//! the types that options and records commonly contain have fields here.

use std::sync::LazyLock;

use super::{File, parser};
use crate::limits::Checked;

pub(super) const DESCRIPTOR: &str = "google/protobuf/descriptor.proto";

/// The name of each file without `.proto`, its messages without fields, and its other definitions.
///
/// `RETENTION_SOURCE` makes the lookup of a descriptor ignore an option. It marks more options here than in Google's file, because
/// schemas that were stored from descriptors can lack them, and must still be found.
const FILES: [(&str, &str, &str); 32] = [
    ("google/protobuf/any", "", "message Any { string type_url = 1; bytes value = 2; }"),
    ("google/protobuf/api", "Api Method Mixin", ""),
    (
        "google/protobuf/descriptor",
        "FileDescriptorSet FileDescriptorProto DescriptorProto OneofDescriptorProto SourceCodeInfo \
         EnumDescriptorProto EnumValueDescriptorProto ServiceDescriptorProto MethodDescriptorProto \
         ExtensionRangeOptions GeneratedCodeInfo UninterpretedOption",
        "message FieldDescriptorProto {
           enum Type {
             TYPE_UNSET = 0; TYPE_DOUBLE = 1; TYPE_FLOAT = 2; TYPE_INT64 = 3; TYPE_UINT64 = 4; TYPE_INT32 = 5;
             TYPE_FIXED64 = 6; TYPE_FIXED32 = 7; TYPE_BOOL = 8; TYPE_STRING = 9; TYPE_GROUP = 10; TYPE_MESSAGE = 11;
             TYPE_BYTES = 12; TYPE_UINT32 = 13; TYPE_ENUM = 14; TYPE_SFIXED32 = 15; TYPE_SFIXED64 = 16;
             TYPE_SINT32 = 17; TYPE_SINT64 = 18;
           }
           enum Label { LABEL_UNSET = 0; LABEL_OPTIONAL = 1; LABEL_REQUIRED = 2; LABEL_REPEATED = 3; }
         }
         message FileOptions {
           string java_package = 1; string java_outer_classname = 8; OptimizeMode optimize_for = 9;
           bool java_multiple_files = 10; string go_package = 11; bool cc_generic_services = 16;
           bool java_generic_services = 17; bool py_generic_services = 18; bool java_generate_equals_and_hash = 20;
           bool deprecated = 23; bool java_string_check_utf8 = 27; bool cc_enable_arenas = 31;
           string objc_class_prefix = 36; string csharp_namespace = 37; string swift_prefix = 39;
           string php_class_prefix = 40; string php_namespace = 41; string php_metadata_namespace = 44;
           string ruby_package = 45; FeatureSet features = 50; bool php_generic_services = 42 [retention = RETENTION_SOURCE];
           enum OptimizeMode { UNSET = 0; SPEED = 1; CODE_SIZE = 2; LITE_RUNTIME = 3; }
         }
         message MessageOptions {
           bool message_set_wire_format = 1; bool no_standard_descriptor_accessor = 2; bool deprecated = 3;
           bool map_entry = 7 [retention = RETENTION_SOURCE]; FeatureSet features = 12;
           bool deprecated_legacy_json_field_conflicts = 11 [retention = RETENTION_SOURCE];
         }
         message FieldOptions {
           CType ctype = 1; bool packed = 2; bool deprecated = 3; bool lazy = 5; JSType jstype = 6; bool debug_redact = 16;
           FeatureSet features = 21; bool weak = 10 [retention = RETENTION_SOURCE];
           bool unverified_lazy = 15 [retention = RETENTION_SOURCE];
           OptionRetention retention = 17 [retention = RETENTION_SOURCE];
           repeated OptionTargetType targets = 19 [retention = RETENTION_SOURCE];
           repeated EditionDefault edition_defaults = 20 [retention = RETENTION_SOURCE];
           FeatureSupport feature_support = 22 [retention = RETENTION_SOURCE];
           message EditionDefault { string value = 2; Edition edition = 3; }
           message FeatureSupport {
             Edition edition_introduced = 1; Edition edition_deprecated = 2; string deprecation_warning = 3;
             Edition edition_removed = 4; string removal_error = 5;
           }
           enum OptionRetention { RETENTION_UNKNOWN = 0; RETENTION_RUNTIME = 1; RETENTION_SOURCE = 2; }
           enum OptionTargetType {
             TARGET_TYPE_UNKNOWN = 0; TARGET_TYPE_FILE = 1; TARGET_TYPE_EXTENSION_RANGE = 2; TARGET_TYPE_MESSAGE = 3;
             TARGET_TYPE_FIELD = 4; TARGET_TYPE_ONEOF = 5; TARGET_TYPE_ENUM = 6; TARGET_TYPE_ENUM_ENTRY = 7;
             TARGET_TYPE_SERVICE = 8; TARGET_TYPE_METHOD = 9;
           }
           enum CType { STRING = 0; CORD = 1; STRING_PIECE = 2; }
           enum JSType { JS_NORMAL = 0; JS_STRING = 1; JS_NUMBER = 2; }
         }
         enum Edition {
           EDITION_UNKNOWN = 0; EDITION_LEGACY = 900; EDITION_PROTO2 = 998; EDITION_PROTO3 = 999; EDITION_2023 = 1000;
           EDITION_2024 = 1001; EDITION_2026 = 1002; EDITION_UNSTABLE = 9999; EDITION_MAX = 2147483647;
         }
         message FeatureSet {
           FieldPresence field_presence = 1; EnumType enum_type = 2; RepeatedFieldEncoding repeated_field_encoding = 3;
           Utf8Validation utf8_validation = 4; MessageEncoding message_encoding = 5; JsonFormat json_format = 6;
           EnforceNamingStyle enforce_naming_style = 7 [retention = RETENTION_SOURCE];
           DefaultSymbolVisibility default_symbol_visibility = 8 [retention = RETENTION_SOURCE];
           enum FieldPresence { EXPLICIT = 1; IMPLICIT = 2; LEGACY_REQUIRED = 3; }
           enum EnumType { OPEN = 1; CLOSED = 2; }
           enum RepeatedFieldEncoding { PACKED = 1; EXPANDED = 2; }
           enum Utf8Validation { VERIFY = 2; NONE = 3; }
           enum MessageEncoding { LENGTH_PREFIXED = 1; DELIMITED = 2; }
           enum JsonFormat { ALLOW = 1; LEGACY_BEST_EFFORT = 2; }
           enum EnforceNamingStyle { STYLE2024 = 1; STYLE_LEGACY = 2; STYLE2026 = 3; }
           enum DefaultSymbolVisibility { EXPORT_ALL = 1; EXPORT_TOP_LEVEL = 2; LOCAL_ALL = 3; STRICT = 4; }
         }
         message OneofOptions { FeatureSet features = 1; }
         message EnumOptions {
           bool allow_alias = 2; bool deprecated = 3; FeatureSet features = 7;
           bool deprecated_legacy_json_field_conflicts = 6 [retention = RETENTION_SOURCE];
         }
         message EnumValueOptions {
           bool deprecated = 1; FeatureSet features = 2; bool debug_redact = 3;
           FieldOptions.FeatureSupport feature_support = 4 [retention = RETENTION_SOURCE];
         }
         message ServiceOptions { bool deprecated = 33; FeatureSet features = 34; }
         message MethodOptions {
           bool deprecated = 33; IdempotencyLevel idempotency_level = 34; FeatureSet features = 35;
           enum IdempotencyLevel { IDEMPOTENCY_UNKNOWN = 0; NO_SIDE_EFFECTS = 1; IDEMPOTENT = 2; }
         }",
    ),
    ("google/protobuf/duration", "", "message Duration { int64 seconds = 1; int32 nanos = 2; }"),
    ("google/protobuf/empty", "Empty", ""),
    ("google/protobuf/field_mask", "", "message FieldMask { repeated string paths = 1; }"),
    ("google/protobuf/source_context", "SourceContext", ""),
    (
        "google/protobuf/struct",
        "",
        "message Struct { map<string, Value> fields = 1; }
         message Value { oneof kind {
           NullValue null_value = 1; double number_value = 2; string string_value = 3; bool bool_value = 4;
           Struct struct_value = 5; ListValue list_value = 6;
         } }
         message ListValue { repeated Value values = 1; }
         enum NullValue { NULL_VALUE = 0; }",
    ),
    ("google/protobuf/timestamp", "", "message Timestamp { int64 seconds = 1; int32 nanos = 2; }"),
    ("google/protobuf/type", "Type Field Enum EnumValue Option", "enum Syntax { SYNTAX_PROTO2 = 0; }"),
    (
        "google/protobuf/wrappers",
        "",
        "message DoubleValue { double value = 1; } message FloatValue { float value = 1; }
         message Int64Value { int64 value = 1; } message UInt64Value { uint64 value = 1; }
         message Int32Value { int32 value = 1; } message UInt32Value { uint32 value = 1; }
         message BoolValue { bool value = 1; } message StringValue { string value = 1; }
         message BytesValue { bytes value = 1; }",
    ),
    ("google/type/calendar_period", "", "enum CalendarPeriod { CALENDAR_PERIOD_UNSPECIFIED = 0; }"),
    ("google/type/color", "Color", ""),
    ("google/type/date", "", "message Date { int32 year = 1; int32 month = 2; int32 day = 3; }"),
    ("google/type/datetime", "DateTime TimeZone", ""),
    ("google/type/dayofweek", "", "enum DayOfWeek { DAY_OF_WEEK_UNSPECIFIED = 0; }"),
    ("google/type/decimal", "", "message Decimal { string value = 1; }"),
    ("google/type/expr", "Expr", ""),
    ("google/type/fraction", "", "message Fraction { int64 numerator = 1; int64 denominator = 2; }"),
    ("google/type/interval", "Interval", ""),
    ("google/type/latlng", "", "message LatLng { double latitude = 1; double longitude = 2; }"),
    ("google/type/localized_text", "", "message LocalizedText { string text = 1; string language_code = 2; }"),
    ("google/type/money", "", "message Money { string currency_code = 1; int64 units = 2; int32 nanos = 3; }"),
    ("google/type/month", "", "enum Month { MONTH_UNSPECIFIED = 0; }"),
    ("google/type/phone_number", "PhoneNumber", ""),
    ("google/type/postal_address", "PostalAddress", ""),
    ("google/type/quaternion", "Quaternion", ""),
    ("google/type/timeofday", "", "message TimeOfDay { int32 hours = 1; int32 minutes = 2; int32 seconds = 3; int32 nanos = 4; }"),
    (
        "confluent/meta",
        "",
        "message Meta { string doc = 1; map<string, string> params = 2; repeated string tags = 3; repeated Rule rules = 4; }
         message Rule { string name = 1; string doc = 2; string expr = 3; string sql = 4; }
         extend google.protobuf.FileOptions { Meta file_meta = 1088; }
         extend google.protobuf.MessageOptions { Meta message_meta = 1088; }
         extend google.protobuf.FieldOptions { Meta field_meta = 1088; }
         extend google.protobuf.EnumOptions { Meta enum_meta = 1088; }
         extend google.protobuf.EnumValueOptions { Meta enum_value_meta = 1088; }",
    ),
    ("confluent/type/decimal", "", "message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }"),
    ("confluent/type/variant", "Variant", ""),
    ("confluent/types/decimal", "", "import public \"confluent/type/decimal.proto\";"),
];

pub(super) fn file(name: &str) -> Option<Checked<File>> {
    /// Each schema needs this file, which is larger than most of them.
    static PARSED: LazyLock<Option<Checked<File>>> = LazyLock::new(|| parse(DESCRIPTOR));
    if name == DESCRIPTOR { PARSED.clone() } else { parse(name) }
}

fn parse(name: &str) -> Option<Checked<File>> {
    let (path, messages, others) = FILES.iter().find(|file| name.strip_suffix(".proto") == Some(file.0))?;
    // An option that is false differs from one that is not set.
    let syntax = if name == DESCRIPTOR { "edition = '2023'" } else { "syntax = 'proto3'" };
    let mut text = format!("{syntax}; package {}; {others}", path.rsplit_once('/')?.0.replace('/', "."));
    text.extend(messages.split_whitespace().map(|name| format!("message {name} {{}}")));
    Some(parser::parse(&text))
}
